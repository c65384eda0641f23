//! This library is empty, because each example is a separate program.
