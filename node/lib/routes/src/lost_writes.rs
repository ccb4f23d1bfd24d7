//! Lost writes.
