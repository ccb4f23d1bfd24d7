//! What an app for codes does, for the tests of this crate.

use std::collections::BTreeMap;

use conclave_otp::{Algorithm, Totp, decode_key};

/// The code that an app shows at this time which has read this address.
pub(crate) fn code_at(url: &str, now_ms: u64) -> String {
    let query = url.split_once('?').unwrap().1.split('&');
    let field: BTreeMap<&str, &str> = query.map(|pair| pair.split_once('=').unwrap()).collect();
    let number = |name: &str| field[name].parse::<u64>().unwrap();
    let totp = Totp {
        algorithm: Algorithm::named(field["algorithm"]).unwrap(),
        digits: number("digits") as u32,
        period_s: number("period"),
        skew: 0,
    };
    totp.code(&decode_key(field["secret"]).unwrap(), now_ms / 1000 / totp.period_s).to_string()
}
