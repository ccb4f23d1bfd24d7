//! The GitHub auth method.
