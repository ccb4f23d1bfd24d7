//! PEM, certificate, CRL and OCSP handling shared by PKI and certificate login.
