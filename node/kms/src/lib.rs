//! Key services for auto-unseal: cloud KMS, PKCS#11 and transit.
