//! One-time passwords, shared by the TOTP engine and login MFA.
