//! Encodings, data formats and hashes.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, SHA512, digest};
use aws_lc_rs::hmac;
use data_encoding::{BASE32, BASE64, BASE64URL, Encoding};
use md5::{Digest, Md5};

use super::{Args, Function, Outcome, ok};
use crate::template::formats::json::{self, Numbers};
use crate::template::formats::{toml, yaml};

pub(super) const ALL: &[Function] = &[
    ("base64Encode sprig_b64enc", 1, |a| ok(BASE64.encode(a.bytes(0)?))),
    ("base64Decode sprig_b64dec", 1, |a| decode(&BASE64, a)),
    ("base64URLEncode", 1, |a| ok(BASE64URL.encode(a.bytes(0)?))),
    ("base64URLDecode", 1, |a| decode(&BASE64URL, a)),
    ("sprig_b32enc", 1, |a| ok(BASE32.encode(a.bytes(0)?))),
    ("sprig_b32dec", 1, |a| decode(&BASE32, a)),
    ("toJSON sprig_toJson", 1, |a| ok(json::escape_html(&json::compact(a.any(0)?)?))),
    ("toJSONPretty sprig_toPrettyJson", 1, |a| ok(json::escape_html(&json::pretty(a.any(0)?)?))),
    ("toUnescapedJSON sprig_toRawJson", 1, |a| ok(json::compact(a.any(0)?)?)),
    ("toUnescapedJSONPretty", 1, |a| ok(json::pretty(a.any(0)?)?)),
    ("parseJSON sprig_mustFromJson", 1, |a| json::parse(a.bytes(0)?, Numbers::Float)),
    ("sprig_fromJson", 1, |a| Ok(json::parse(a.bytes(0)?, Numbers::Float).unwrap_or_default())),
    ("toYAML", 1, |a| ok(yaml::document(a.any(0)?))),
    ("parseYAML", 1, |a| yaml::parse(a.text(0)?)),
    ("toTOML", 1, |a| ok(toml::document(a.any(0)?))),
    ("md5sum", 1, |a| ok(hex::encode(Md5::digest(a.bytes(0)?)))),
    ("sprig_sha1sum", 1, |a| ok(hex::encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, a.bytes(0)?)))),
    ("sha256Hex sprig_sha256sum", 1, |a| ok(hex::encode(digest(&SHA256, a.bytes(0)?)))),
    ("sprig_sha512sum", 1, |a| ok(hex::encode(digest(&SHA512, a.bytes(0)?)))),
    ("hmacSHA256Hex", 2, |a| {
        ok(hex::encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, a.bytes(1)?), a.bytes(0)?)))
    }),
    ("sprig_bcrypt", 1, |a| ok(password_hash(a.bytes(0)?)?)),
    ("sprig_htpasswd", 2, |a| match a.text(0)? {
        user if user.contains([':', '\n']) => Err("the user name has a colon or line break".into()),
        user => ok(format!("{user}:{}", password_hash(a.bytes(1)?)?)),
    }),
];

/// Like Go, ignores line breaks and unused bits.
fn decode(encoding: &Encoding, args: Args) -> Outcome {
    let mut lenient = encoding.specification();
    (lenient.ignore, lenient.check_trailing_bits) = ("\r\n".into(), false);
    let lenient = lenient.encoding().expect("line breaks are not symbols");
    let invalid = |error: data_encoding::DecodeError| format!("the input has {error}");
    ok(lenient.decode(args.bytes(0)?).map_err(invalid)?)
}

fn password_hash(password: &[u8]) -> Result<String, String> {
    let mut salt = [0; 16];
    getrandom::fill(&mut salt).map_err(|error| error.to_string())?;
    let hash = bcrypt::non_truncating_hash_with_salt(password, 10, salt);
    Ok(hash.map_err(|_| "the password is too long")?.format_for_version(bcrypt::Version::TwoA))
}
