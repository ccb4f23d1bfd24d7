//! The PKI secrets engine and its ACME server.
