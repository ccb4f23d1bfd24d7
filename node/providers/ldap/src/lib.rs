//! The LDAP auth method and secrets engine.
