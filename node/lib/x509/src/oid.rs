//! Object identifiers of name attributes, extensions, purposes and algorithms.

use crate::Oid;

macro_rules! oids {
    ($($name:ident = $arcs:literal,)*) => {$(
        #[doc = $arcs]
        pub const $name: Oid = Oid::new_unwrap($arcs);
    )*};
}

oids! {
    COMMON_NAME = "2.5.4.3",
    SERIAL_NUMBER = "2.5.4.5",
    COUNTRY = "2.5.4.6",
    LOCALITY = "2.5.4.7",
    PROVINCE = "2.5.4.8",
    STREET_ADDRESS = "2.5.4.9",
    ORGANIZATION = "2.5.4.10",
    ORGANIZATIONAL_UNIT = "2.5.4.11",
    POSTAL_CODE = "2.5.4.17",
    DOMAIN_COMPONENT = "0.9.2342.19200300.100.1.25",
    EMAIL_ADDRESS = "1.2.840.113549.1.9.1",
    USER_ID = "0.9.2342.19200300.100.1.1",

    SUBJECT_KEY_ID = "2.5.29.14",
    KEY_USAGE = "2.5.29.15",
    SUBJECT_ALT_NAME = "2.5.29.17",
    BASIC_CONSTRAINTS = "2.5.29.19",
    CRL_NUMBER = "2.5.29.20",
    CRL_REASON = "2.5.29.21",
    DELTA_CRL_INDICATOR = "2.5.29.27",
    NAME_CONSTRAINTS = "2.5.29.30",
    CRL_DISTRIBUTION_POINTS = "2.5.29.31",
    CERTIFICATE_POLICIES = "2.5.29.32",
    POLICY_MAPPINGS = "2.5.29.33",
    AUTHORITY_KEY_ID = "2.5.29.35",
    POLICY_CONSTRAINTS = "2.5.29.36",
    EXTENDED_KEY_USAGE = "2.5.29.37",
    FRESHEST_CRL = "2.5.29.46",
    INHIBIT_ANY_POLICY = "2.5.29.54",
    AUTHORITY_INFO_ACCESS = "1.3.6.1.5.5.7.1.1",
    ACME_IDENTIFIER = "1.3.6.1.5.5.7.1.31",
    EXTENSION_REQUEST = "1.2.840.113549.1.9.14",

    POLICY_CPS = "1.3.6.1.5.5.7.2.1",
    POLICY_NOTICE = "1.3.6.1.5.5.7.2.2",
    SERVER_AUTH = "1.3.6.1.5.5.7.3.1",
    CLIENT_AUTH = "1.3.6.1.5.5.7.3.2",
    CODE_SIGNING = "1.3.6.1.5.5.7.3.3",
    EMAIL_PROTECTION = "1.3.6.1.5.5.7.3.4",
    TIME_STAMPING = "1.3.6.1.5.5.7.3.8",
    OCSP_SIGNING = "1.3.6.1.5.5.7.3.9",
    OCSP = "1.3.6.1.5.5.7.48.1",
    OCSP_BASIC = "1.3.6.1.5.5.7.48.1.1",
    OCSP_NONCE = "1.3.6.1.5.5.7.48.1.2",
    CA_ISSUERS = "1.3.6.1.5.5.7.48.2",

    RSA = "1.2.840.113549.1.1.1",
    MGF1 = "1.2.840.113549.1.1.8",
    RSA_PSS = "1.2.840.113549.1.1.10",
    EC = "1.2.840.10045.2.1",
    P256 = "1.2.840.10045.3.1.7",
    P384 = "1.3.132.0.34",
    P521 = "1.3.132.0.35",
    ED25519 = "1.3.101.112",
}
