//! Encodings, data formats and hashes.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, SHA512, digest};
use aws_lc_rs::hmac;
use data_encoding::{BASE32, BASE64, BASE64URL, Encoding};
use md5::{Digest, Md5};

use super::{Args, Function, Outcome, ok, random};
use crate::template::formats::json::{self, Numbers};
use crate::template::formats::{toml, yaml};

pub(super) const ALL: &[Function] = &[
    ("base64Encode sprig_b64enc", 1, |a| ok(BASE64.encode(a.bytes(0)?))),
    ("base64Decode sprig_b64dec", 1, |a| ok(decode(&BASE64, a.bytes(0)?)?)),
    ("base64URLEncode", 1, |a| ok(BASE64URL.encode(a.bytes(0)?))),
    ("base64URLDecode", 1, |a| ok(decode(&BASE64URL, a.bytes(0)?)?)),
    ("sprig_b32enc", 1, |a| ok(BASE32.encode(a.bytes(0)?))),
    ("sprig_b32dec", 1, |a| ok(decode(&BASE32, a.bytes(0)?)?)),
    ("toJSON sprig_toJson", 1, |a| ok(json::escape_html(&json::compact(a.any(0)?)?))),
    ("toJSONPretty sprig_toPrettyJson", 1, |a| ok(json::escape_html(&json::pretty(a.any(0)?)?))),
    ("toUnescapedJSON sprig_toRawJson", 1, |a| ok(json::compact(a.any(0)?)?)),
    ("toUnescapedJSONPretty", 1, |a| ok(json::pretty(a.any(0)?)?)),
    ("parseJSON", 1, |a| json::parse(a.bytes(0)?, Numbers::Float)),
    ("sprig_mustFromJson", 1, from_json),
    ("sprig_fromJson", 1, |a| a.bytes(0).map(|_| from_json(a).unwrap_or_default())),
    ("toYAML", 1, |a| ok(yaml::document(a.any(0)?))),
    ("parseYAML", 1, |a| yaml::parse(a.text(0)?)),
    ("toTOML", 1, |a| ok(toml::document(a.any(0)?))),
    ("md5sum", 1, |a| ok(hex::encode(Md5::digest(a.bytes(0)?)))),
    ("sprig_sha1sum", 1, |a| ok(hex::encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, a.bytes(0)?)))),
    ("sha256Hex sprig_sha256sum", 1, |a| ok(hex::encode(digest(&SHA256, a.bytes(0)?)))),
    ("sprig_sha512sum", 1, |a| ok(hex::encode(digest(&SHA512, a.bytes(0)?)))),
    ("sprig_adler32sum", 1, |a| ok(adler32(a.bytes(0)?).to_string())),
    ("hmacSHA256Hex", 2, |a| {
        ok(hex::encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, a.bytes(1)?), a.bytes(0)?)))
    }),
    ("sprig_bcrypt", 1, |a| ok(password_hash(a.bytes(0)?)?)),
    ("sprig_htpasswd", 2, |a| match a.text(0)? {
        user if user.contains([':', '\n']) => Err("the user name has a colon or line break".into()),
        user => ok(format!("{user}:{}", password_hash(a.bytes(1)?)?)),
    }),
];

fn from_json(args: Args) -> Outcome {
    match args.bytes(0)? {
        [] => Err("the input is empty".into()),
        text => json::parse(text, Numbers::Float),
    }
}

/// RFC 1950, section 8.2.
fn adler32(bytes: &[u8]) -> u32 {
    let (low, high) = bytes.iter().fold((1, 0), |(low, high): (u32, u32), byte| {
        let low = (low + u32::from(*byte)) % 65_521;
        (low, (high + low) % 65_521)
    });
    (high << 16) | low
}

/// Like Go, ignores line breaks and unused bits.
pub(super) fn decode(encoding: &Encoding, text: &[u8]) -> Result<Vec<u8>, String> {
    let mut lenient = encoding.specification();
    (lenient.ignore, lenient.check_trailing_bits) = ("\r\n".into(), false);
    let lenient = lenient.encoding().expect("line breaks are not symbols");
    let invalid = |error: data_encoding::DecodeError| format!("the input has {error}");
    lenient.decode(text).map_err(invalid)
}

fn password_hash(password: &[u8]) -> Result<String, String> {
    let hash = bcrypt::non_truncating_hash_with_salt(password, 10, random::bytes()?);
    Ok(hash.map_err(|_| "the password is too long")?.format_for_version(bcrypt::Version::TwoA))
}
