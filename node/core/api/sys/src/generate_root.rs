//! `sys/generate-root`: generates a root token from key shares.
//!
//! The token is XORed with the initiator's one-time password or encrypted to `pgp_key`, so the
//! holder of the last share cannot read it.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use conclave_kernel::ceremony_state::Encryption;
use conclave_kernel::endpoint::Context;
use conclave_kernel::key_ceremonies::{RootProgress, RootStep};
use conclave_kernel::pgp::PgpKey;
use conclave_kernel::reserve::{self, Claim};
use conclave_kernel::transaction::update;
use conclave_kernel::{Error, Response, ids, tokens};
use conclave_ports::Ports;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::key_shares::{
    SubmitBody, charge, charge_if_invalid, may_read_nonce, nonce_to_cancel, secret_json,
};

pub(crate) fn read_progress(cx: &mut Context<'_>) -> Result<Response, Error> {
    let mut progress = cx.kernel.operator.root_step(RootStep::Look)?;
    let started = !progress.nonce.is_empty();
    let encryption = cx.kernel.recipients.root.of(&progress.nonce).unwrap_or_default();
    if !may_read_nonce(cx) {
        progress.nonce.clear();
    }
    secret_json(&View { started, ..View::of(&progress, &encryption) })
}

pub(crate) fn start(cx: &mut Context<'_>, body: StartBody) -> Result<Response, Error> {
    let StartBody { otp, pgp_key } = body;
    charge(cx)?;
    let given = otp.filter(|otp| !otp.is_empty()).map(Zeroizing::new);
    let pgp_key = pgp_key.filter(|key| !key.is_empty());
    if given.is_some() && pgp_key.is_some() {
        return Err(Error::invalid("specify only one of 'otp' and 'pgp_key'"));
    }
    let now_ms = cx.kernel.ports.clock.wall_ms();
    let key = pgp_key.map(|key| PgpKey::parse("pgp_key", &key, now_ms)).transpose()?;
    let generated = given.is_none() && key.is_none();
    let otp = given.unwrap_or_else(|| generate_otp(&cx.kernel.ports));
    if otp.len() != TOKEN_BYTES {
        return Err(Error::invalid(format!(
            "OTP string is wrong length; specify {} characters, or omit 'otp' to generate one",
            TOKEN_BYTES
        )));
    }
    let progress = cx.kernel.operator.root_step(RootStep::Start { otp: otp.clone() })?;
    let recipients = &cx.kernel.recipients.root;
    recipients.set(&progress.nonce, Encryption { keys: Vec::from_iter(key), backup: false });
    let encryption = recipients.of(&progress.nonce)?;
    let shown = if generated { otp.as_str() } else { "" };
    secret_json(&View { otp: shown, ..View::of(&progress, &encryption) })
}

pub(crate) fn cancel(cx: &mut Context<'_>) -> Result<Response, Error> {
    let nonce = nonce_to_cancel(cx)?;
    charge(cx)?;
    cx.kernel.operator.root_step(RootStep::Cancel { nonce })?;
    Ok(Response::empty())
}

/// The last share generates the token.
pub(crate) async fn submit(cx: &mut Context<'_>, body: SubmitBody) -> Result<Response, Error> {
    let (share, nonce) = body.share_and_nonce()?;
    let operator = &cx.kernel.operator;
    let encryption = cx.kernel.recipients.root.of(&operator.root_step(RootStep::Look)?.nonce)?;
    let step = operator.root_step(RootStep::Give { nonce: nonce.clone(), share });
    let progress = charge_if_invalid(cx, step)?;
    let Some(otp) = &progress.granted else {
        return secret_json(&View::of(&progress, &encryption));
    };
    // The key holders must get a token even if every share of the reserve is used up.
    reserve::set(Claim::Unlimited);
    let (barrier, ports) = (&cx.kernel.barrier, &cx.kernel.ports);
    let generated =
        update(barrier, |tx, now_ms| tokens::create_root(barrier, ports, tx, now_ms)).await?;
    operator.root_step(RootStep::End { nonce })?;
    let encoded = match encryption.keys.first() {
        Some(key) => Zeroizing::new(STANDARD.encode(key.encrypt(generated.as_bytes())?)),
        None => encode(&generated, otp),
    };
    tracing::warn!("a root token was generated from key shares");
    secret_json(&View {
        complete: true,
        encoded_token: &encoded,
        encoded_root_token: &encoded,
        ..View::of(&progress, &encryption)
    })
}

/// A random base62 string as long as a token.
fn generate_otp(ports: &Ports) -> Zeroizing<String> {
    let (one, other) = (ids::make_token(ports), ids::make_token(ports));
    let mut pad = Zeroizing::new(String::with_capacity(TOKEN_BYTES));
    pad.push_str(&one[PREFIX_BYTES..]);
    pad.push_str(&other[PREFIX_BYTES..2 * PREFIX_BYTES]);
    pad
}

/// `base64(token XOR pad)`, unpadded as clients expect.
fn encode(token: &str, pad: &str) -> Zeroizing<String> {
    let masked = token.bytes().zip(pad.bytes()).map(|(token, pad)| token ^ pad);
    let masked = Zeroizing::new(masked.collect::<Vec<u8>>());
    Zeroizing::new(STANDARD_NO_PAD.encode(&*masked))
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct StartBody {
    /// One-time password that encodes the new token. Generated if omitted.
    otp: Option<String>,
    /// PGP public key that encrypts the new token, instead of a one-time password.
    pgp_key: Option<String>,
}

/// Clients expect every field to be present.
#[derive(Serialize)]
struct View<'a> {
    nonce: &'a str,
    started: bool,
    progress: u8,
    required: u8,
    complete: bool,
    encoded_token: &'a str,
    encoded_root_token: &'a str,
    pgp_fingerprint: String,
    otp: &'a str,
    otp_length: usize,
}

impl<'a> View<'a> {
    fn of(progress: &'a RootProgress, encryption: &Encryption) -> Self {
        Self {
            nonce: &progress.nonce,
            started: !progress.nonce.is_empty(),
            progress: progress.given,
            required: progress.required,
            complete: false,
            encoded_token: "",
            encoded_root_token: "",
            pgp_fingerprint: encryption.keys.first().map(PgpKey::fingerprint).unwrap_or_default(),
            otp: "",
            otp_length: TOKEN_BYTES,
        }
    }
}

/// The length of `hvs.`.
const PREFIX_BYTES: usize = 4;
const TOKEN_BYTES: usize = 28;

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected value is `h ^ a`, `v ^ b`, `s ^ c`, `. ^ d` in base64.
    #[test]
    fn a_token_is_encoded_as_clients_expect() {
        assert_eq!(encode("hvs.", "abcd").as_str(), "CRQQSg");
        let masked = STANDARD_NO_PAD.decode(&*encode("hvs.", "abcd")).unwrap();
        assert_eq!(encode(&String::from_utf8(masked).unwrap(), "abcd").as_str(), "aHZzLg");
    }
}
