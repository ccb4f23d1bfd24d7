//! Sprig's AES functions and derived passwords.

use aws_lc_rs::cipher::{
    AES_256, DecryptionContext, PaddedBlockDecryptingKey, PaddedBlockEncryptingKey,
    UnboundCipherKey,
};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::hmac;
use data_encoding::BASE64;

use super::encoding::decode;
use super::{Args, Function, Outcome, ok};

pub(super) const ALL: &[Function] = &[
    ("sprig_encryptAES", 2, |a| match a.bytes(1)? {
        [] => ok(""),
        text => ok(BASE64.encode(&encrypt(a.bytes(0)?, text).map_err(|_| "cannot encrypt")?)),
    }),
    ("sprig_decryptAES", 2, |a| match &decode(&BASE64, a.bytes(1)?)?[..] {
        [] => ok(""),
        data => ok(decrypt(a.bytes(0)?, data).map_err(|_| "wrong password or ciphertext")?),
    }),
    ("sprig_derivePassword", 5, derive_password),
];

/// `IV ‖ AES-256-CBC(plaintext)`, with PKCS #7 padding. It is not authenticated.
fn encrypt(password: &[u8], plaintext: &[u8]) -> Result<Vec<u8>, Unspecified> {
    let mut data = plaintext.to_vec();
    let context = PaddedBlockEncryptingKey::cbc_pkcs7(key(password)?)?.encrypt(&mut data)?;
    Ok([<&[u8]>::try_from(&context)?, &data].concat())
}

fn decrypt(password: &[u8], data: &[u8]) -> Result<Vec<u8>, Unspecified> {
    let (vector, rest) =
        data.split_first_chunk::<16>().filter(|it| !it.1.is_empty()).ok_or(Unspecified)?;
    let (key, mut rest) = (PaddedBlockDecryptingKey::cbc_pkcs7(key(password)?)?, rest.to_vec());
    Ok(key.decrypt(&mut rest, DecryptionContext::Iv128(vector.into()))?.to_vec())
}

/// The password itself, cut or filled with zeros to 32 bytes.
fn key(password: &[u8]) -> Result<UnboundCipherKey, Unspecified> {
    let mut bytes = password.to_vec();
    bytes.resize(32, 0);
    UnboundCipherKey::new(&AES_256, &bytes)
}

/// `COUNTER TYPE PASSWORD USER SITE`: the Master Password algorithm, version 3.
fn derive_password(args: Args) -> Outcome {
    let patterns = patterns(args.text(1)?).ok_or("the password type is unknown")?;
    let counter = u32::try_from(args.int(0)?).map_err(|_| "the counter is out of range")?;
    let scoped = |name: &[u8]| {
        [&b"com.lyndir.masterpassword"[..], &(name.len() as u32).to_be_bytes(), name].concat()
    };
    let (salt, site) = (scoped(args.bytes(3)?), scoped(args.bytes(4)?));
    let (cost, mut key) = (scrypt::Params::new(15, 8, 2).map_err(|e| e.to_string())?, [0; 64]);
    scrypt::scrypt(args.bytes(2)?, &salt, &cost, &mut key).map_err(|e| e.to_string())?;
    let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
    let seed = hmac::sign(&key, &[&site[..], &counter.to_be_bytes()].concat());
    let pattern = &patterns[usize::from(seed.as_ref()[0]) % patterns.len()];
    let choose = |(class, byte): (u8, &u8)| {
        let characters = characters(class).as_bytes();
        characters[usize::from(*byte) % characters.len()]
    };
    ok(pattern.bytes().zip(&seed.as_ref()[1..]).map(choose).collect::<Vec<u8>>())
}

fn patterns(kind: &str) -> Option<Vec<String>> {
    let patterns = match kind {
        "maximum" => "anoxxxxxxxxxxxxxxxxx axxxxxxxxxxxxxxxxxno",
        "medium" => "CvcnoCvc CvcCvcno",
        "short" => "Cvcn",
        "basic" => "aaanaaan aannaaan aaannaaa",
        "pin" => "nnnn",
        "long" => {
            // Three syllables, with a digit and a symbol after one of them.
            let words = "CvcvCvcvCvcv CvccCvcvCvcv CvcvCvccCvcv CvcvCvcvCvcc CvccCvccCvcv \
                         CvcvCvccCvcc CvccCvcvCvcc";
            let marked =
                |word: &str| [4, 8, 12].map(|at| format!("{}no{}", &word[..at], &word[at..]));
            return Some(words.split(' ').flat_map(marked).collect());
        }
        _ => return None,
    };
    Some(patterns.split(' ').map(str::to_owned).collect())
}

fn characters(class: u8) -> &'static str {
    match class {
        b'C' => "BCDFGHJKLMNPQRSTVWXYZ",
        b'c' => "bcdfghjklmnpqrstvwxyz",
        b'v' => "aeiou",
        b'n' => "0123456789",
        b'o' => "@&%?,=[]_:-+*$#!'^~;()/.",
        b'a' => "AEIOUaeiouBCDFGHJKLMNPQRSTVWXYZbcdfghjklmnpqrstvwxyz",
        _ => "AEIOUaeiouBCDFGHJKLMNPQRSTVWXYZbcdfghjklmnpqrstvwxyz0123456789!@#$%^&*()",
    }
}
