//! Encodes ordinary records as batches for consumers.
