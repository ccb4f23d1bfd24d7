//! Sprig's AES functions and derived passwords.

use std::num::NonZeroU32;

use aws_lc_rs::cipher::{
    AES_256, DecryptionContext, PaddedBlockDecryptingKey, PaddedBlockEncryptingKey,
    UnboundCipherKey,
};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::{hmac, pbkdf2};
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
    let key = hmac::Key::new(hmac::HMAC_SHA256, &scrypt(args.bytes(2)?, &salt, 32_768, 8, 2));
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

/// `scrypt(password, salt, N, r, p, 64)` of RFC 7914, which `aws-lc-rs` does not expose.
fn scrypt(password: &[u8], salt: &[u8], n: usize, r: usize, p: usize) -> [u8; 64] {
    let stretch = |salt: &[u8], output: &mut [u8]| {
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, NonZeroU32::MIN, salt, password, output);
    };
    let (mut lanes, mut key) = (vec![0; 128 * r * p], [0; 64]);
    stretch(salt, &mut lanes);
    for lane in lanes.as_chunks_mut::<4>().0.chunks_mut(32 * r) {
        let mut x: Vec<u32> = lane.iter().copied().map(u32::from_le_bytes).collect();
        let mut table = Vec::with_capacity(n);
        for _ in 0..n {
            let next = mix_block(&x);
            table.push(std::mem::replace(&mut x, next));
        }
        for _ in 0..n {
            let earlier = &table[x[x.len() - 16] as usize % n];
            x = mix_block(&x.iter().zip(earlier).map(|(a, b)| a ^ b).collect::<Vec<_>>());
        }
        lane.iter_mut().zip(x).for_each(|(bytes, word)| *bytes = word.to_le_bytes());
    }
    stretch(&lanes, &mut key);
    key
}

/// `scryptBlockMix` with Salsa20/8 (RFC 7914, sections 3 and 4).
fn mix_block(input: &[u32]) -> Vec<u32> {
    let blocks = input.as_chunks::<16>().0;
    let (mut x, mut halves) = (blocks[blocks.len() - 1], [Vec::new(), Vec::new()]);
    for (index, block) in blocks.iter().enumerate() {
        let start: [u32; 16] = std::array::from_fn(|at| x[at] ^ block[at]);
        x = start;
        for &[a, b, c, d] in [&QUARTER_ROUNDS; 4].into_iter().flatten() {
            x[b] ^= x[a].wrapping_add(x[d]).rotate_left(7);
            x[c] ^= x[b].wrapping_add(x[a]).rotate_left(9);
            x[d] ^= x[c].wrapping_add(x[b]).rotate_left(13);
            x[a] ^= x[d].wrapping_add(x[c]).rotate_left(18);
        }
        x = std::array::from_fn(|at| x[at].wrapping_add(start[at]));
        halves[index % 2].extend(x);
    }
    halves.concat()
}

/// The columns, then the rows.
const QUARTER_ROUNDS: [[usize; 4]; 8] = [
    [0, 4, 8, 12],
    [5, 9, 13, 1],
    [10, 14, 2, 6],
    [15, 3, 7, 11],
    [0, 1, 2, 3],
    [5, 6, 7, 4],
    [10, 11, 8, 9],
    [15, 12, 13, 14],
];

#[cfg(test)]
mod tests {
    /// As OpenSSL computes it.
    #[test]
    fn scrypt_derives_the_standard_key() {
        let key = super::scrypt(b"password", b"NaCl", 16, 8, 2);
        assert_eq!(hex::encode(&key[..24]), "d8d4867127a6369b5f4ff8bb96fffc9dd38a73a5b4058cd1");
    }
}
