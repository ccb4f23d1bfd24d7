//! Chooses the key to encrypt to (RFC 9580 section 10.1).

use super::packet::{ECDH, KeyPacket, RSA, SEVERAL_KEYS};
use super::signature::Signature;
use super::{MALFORMED, Problem};

/// Returns the primary key and the newest valid encryption key, preferring subkeys.
pub(super) fn keys(packets: &[(u8, &[u8])], now_s: u64) -> Result<(KeyPacket, KeyPacket), Problem> {
    let primary = match packets.first() {
        Some((PUBLIC_KEY, body)) => KeyPacket::parse(body)?,
        Some((SECRET_KEY, _)) => return Err("is a private key; send only the public key"),
        _ => return Err(MALFORMED),
    };
    let mut own = Component::new(primary.clone());
    let mut subkeys: Vec<Component> = Vec::new();
    let (fingerprint, mut subject, mut verified) = (primary.fingerprint(), Vec::new(), 0);
    for &(tag, body) in &packets[1..] {
        match tag {
            PUBLIC_KEY | SECRET_KEY => return Err(SEVERAL_KEYS),
            USER_ID if body.len() <= USER_ID_BYTES_MAX => {
                subject = [&[0xb4][..], &(body.len() as u32).to_be_bytes(), body].concat();
            }
            PUBLIC_SUBKEY => {
                let Ok(subkey) = KeyPacket::parse(body) else { continue };
                subject.clone_from(&subkey.framed);
                subkeys.push(Component::new(subkey));
            }
            SIGNATURE => {
                let Some(signature) = Signature::parse(body) else { continue };
                if signature.is_third_party(&fingerprint) {
                    continue;
                }
                verified += 1;
                if verified > SELF_SIGNATURES_MAX {
                    return Err("has more than 64 self-signatures; export it with export-minimal");
                }
                let (component, subject) = match (signature.kind, subkeys.last_mut()) {
                    (0x10..=0x13, _) => (&mut own, &subject[..]),
                    (KEY_REVOCATION, _) => (&mut own, &[][..]),
                    (SUBKEY_BINDING | SUBKEY_REVOCATION, Some(last))
                        if last.key.framed == subject =>
                    {
                        (last, &subject[..])
                    }
                    _ => continue,
                };
                if signature.is_valid(&primary, subject) {
                    component.add(signature);
                }
            }
            _ => {}
        }
    }
    own.check(now_s)?;
    let usable = subkeys.iter().filter(|subkey| subkey.check(now_s).is_ok() && subkey.encrypts());
    let chosen = usable.max_by_key(|subkey| subkey.key.created_s);
    let chosen = chosen.or(own.encrypts().then_some(&own));
    Ok((primary, chosen.ok_or("has no valid RSA or ECDH encryption subkey")?.key.clone()))
}

/// A primary key or subkey with its newest valid self-signature.
struct Component<'a> {
    key: KeyPacket,
    signature: Option<Signature<'a>>,
    revoked: bool,
}

impl<'a> Component<'a> {
    fn new(key: KeyPacket) -> Self {
        Self { key, signature: None, revoked: false }
    }

    fn add(&mut self, signature: Signature<'a>) {
        if matches!(signature.kind, KEY_REVOCATION | SUBKEY_REVOCATION) {
            self.revoked = true;
        } else if self.signature.as_ref().is_none_or(|old| old.created_s <= signature.created_s) {
            self.signature = Some(signature);
        }
    }

    fn check(&self, now_s: u64) -> Result<(), Problem> {
        let lifetime_s = self.signature.as_ref().ok_or(UNSIGNED)?.key_lifetime_s;
        if self.revoked {
            return Err("is revoked");
        }
        if lifetime_s != 0 && self.key.created_s + lifetime_s <= now_s {
            return Err("has expired");
        }
        Ok(())
    }

    fn encrypts(&self) -> bool {
        let flags = self.signature.as_ref().and_then(|signature| signature.key_flags);
        matches!(self.key.algorithm, RSA | ECDH) && flags.is_none_or(|flags| flags & 0x0c != 0)
    }
}

const UNSIGNED: Problem = "has no valid self-signature; it is damaged, or its primary key is not RSA \
                           (2048 to 8192 bits), Ed25519 or ECDSA on a NIST curve";

/// These two bound the work that an unauthenticated `sys/init` request can cause.
const SELF_SIGNATURES_MAX: usize = 64;
const USER_ID_BYTES_MAX: usize = 4096;

// Packet tags.
const SIGNATURE: u8 = 2;
const SECRET_KEY: u8 = 5;
const PUBLIC_KEY: u8 = 6;
const USER_ID: u8 = 13;
const PUBLIC_SUBKEY: u8 = 14;

// Signature types.
const SUBKEY_BINDING: u8 = 0x18;
const KEY_REVOCATION: u8 = 0x20;
const SUBKEY_REVOCATION: u8 = 0x28;
