//! The TLS certificate auth method.
