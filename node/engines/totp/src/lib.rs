//! The TOTP secrets engine.
