//! This library is empty. Its manifest says why it exists.
