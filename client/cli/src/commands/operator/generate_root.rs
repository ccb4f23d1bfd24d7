//! `conclave operator generate-root`.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use clap::Args;
use conclave_sdk::Operation;
use serde_json::{Value, json};

use super::attempt::Attempt;
use super::pgp;
use crate::{Api, Context, Failure, Format, Output, Response, output, terminal};

#[derive(Args)]
pub(crate) struct GenerateRoot {
    /// Start a root token generation; prints the one-time password that decodes the token
    #[arg(long, conflicts_with_all = ["cancel", "status", "generate_otp", "decode"])]
    init: bool,
    /// Cancel the root token generation
    #[arg(long, conflicts_with_all = ["status", "generate_otp", "decode"])]
    cancel: bool,
    /// Show the progress of the current attempt
    #[arg(long, conflicts_with_all = ["generate_otp", "decode"])]
    status: bool,
    /// Generate a one-time password for -init
    #[arg(long, conflicts_with = "decode")]
    generate_otp: bool,
    /// Decode this encoded token with -otp; needs no server
    #[arg(long, value_name = "TEXT")]
    decode: Option<String>,
    /// The one-time password, for -init and -decode; - reads it from standard input
    #[arg(long, value_name = "OTP")]
    otp: Option<String>,
    /// File with a PGP public key that encrypts the token, for -init
    #[arg(long, value_name = "FILE", conflicts_with_all = ["otp", "decode"])]
    pgp_key: Option<String>,
    /// Nonce of the attempt, as printed by -init
    #[arg(long, value_name = "NONCE")]
    nonce: Option<String>,
    /// A key share, or - for standard input. Omit it to be prompted, because other users can see
    /// command lines
    #[arg(value_name = "KEY")]
    key: Option<String>,
}

impl std::fmt::Debug for GenerateRoot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GenerateRoot").finish_non_exhaustive()
    }
}

impl GenerateRoot {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        if self.generate_otp {
            return Ok(show_value(format, "otp", &make_otp()?));
        }
        if let Some(encoded) = &self.decode {
            let token = decode(&argument_or_stdin(encoded)?, &self.otp()?)?;
            return Ok(show_value(format, "token", &token));
        }
        if !self.status && !self.cancel {
            context.refuse_wrapping()?;
        }
        let api = context.api().await?;
        if self.init {
            let body = match (&self.otp, &self.pgp_key) {
                (Some(_), _) => json!({ "otp": self.otp()? }),
                (None, Some(file)) => json!({ "pgp_key": pgp::read_key(file)? }),
                (None, None) => json!({}),
            };
            let action = "initializing root generation";
            return Ok(render(&api.write(action, ATTEMPT, &body).await?, format));
        }
        if self.status {
            return Ok(render(&status(&api).await?, format));
        }
        let attempt = Attempt::choose(self.nonce.as_deref(), status(&api)).await?;
        if self.cancel {
            attempt.cancel(&api, ATTEMPT, "canceling root token generation").await?;
            let done = "Success! Root token generation canceled (if it was started)";
            return Ok(Output::message(format, done));
        }
        let Some(body) = attempt.share(context, self.key.as_deref())? else {
            let program = context.style.program();
            return Err(Failure::local(format!(
                "No root generation is in progress. Start a root generation by running \
                 \"{program} operator generate-root -init\"."
            )));
        };
        Ok(render(&api.write("posting unseal key", UPDATE, &body).await?, format))
    }

    fn otp(&self) -> Result<String, Failure> {
        match &self.otp {
            Some(otp) => argument_or_stdin(otp),
            None => Err(Failure::local("Missing otp: use -otp to supply it".into())),
        }
    }
}

/// Returns the argument, or a line of standard input for `-`.
fn argument_or_stdin(value: &str) -> Result<String, Failure> {
    if value == "-" { terminal::read_secret("") } else { Ok(value.trim().to_owned()) }
}

async fn status(api: &Api) -> Result<Response, Failure> {
    let action = "getting root generation status";
    api.call(action, Operation::Read, ATTEMPT, &BTreeMap::new(), None).await
}

/// Rejection sampling keeps the characters uniform: only the 62 × 4 = 248 lowest bytes are used.
fn make_otp() -> Result<String, Failure> {
    let mut otp = String::new();
    while otp.len() < OTP_LENGTH {
        let mut bytes = [0; 64];
        getrandom::fill(&mut bytes)
            .map_err(|error| Failure::local(format!("cannot generate random bytes: {error}")))?;
        let characters = bytes.iter().filter(|byte| **byte < 62 * 4);
        otp.extend(characters.map(|byte| char::from(ALPHABET[usize::from(byte % 62)])));
    }
    otp.truncate(OTP_LENGTH);
    Ok(otp)
}

/// `base64⁻¹(encoded) XOR otp`.
fn decode(encoded: &str, otp: &str) -> Result<String, Failure> {
    let wrong = |why: &str| Failure::local(format!("Error decoding root token: {why}"));
    let masked = STANDARD_NO_PAD
        .decode(encoded.trim_end_matches('='))
        .map_err(|_| wrong("the encoded token is not valid base64"))?;
    if masked.len() != otp.len() {
        return Err(wrong("the encoded token and the one-time password differ in length"));
    }
    let token = masked.iter().zip(otp.bytes()).map(|(masked, pad)| masked ^ pad).collect();
    String::from_utf8(token)
        .map_err(|_| wrong("the one-time password does not match the encoded token"))
}

fn show_value(format: Format, name: &str, value: &str) -> Output {
    if format.is_table() {
        return output::single(format, &value.into());
    }
    Output::document(format, &json!({ name: value }))
}

/// Renders the progress, with the one-time password or encoded token if the response has one.
fn render(response: &Response, format: Format) -> Output {
    if !format.is_table() {
        return Output::document(format, &response.data);
    }
    let of = |name: &str| response.data.get(name).unwrap_or(&Value::Null);
    let text = |name: &str| output::plain(of(name));
    let mut rows = vec![
        ("Nonce", text("nonce")),
        ("Started", text("started")),
        ("Progress", format!("{}/{}", text("progress"), text("required"))),
        ("Complete", text("complete")),
    ];
    let has = |name: &str| of(name).as_str().is_some_and(|text| !text.is_empty());
    let more = [
        ("PGP Fingerprint", "pgp_fingerprint"),
        ("Encoded Token", "encoded_token"),
        ("OTP", "otp"),
    ];
    rows.extend(
        more.iter().filter(|(_, name)| has(name)).map(|(title, name)| (*title, text(name))),
    );
    rows.push(("OTP Length", text("otp_length")));
    let rows: Vec<Vec<String>> =
        rows.into_iter().map(|(title, value)| vec![title.to_owned(), value]).collect();
    let note = "A One-Time-Password has been generated for you and is shown in the OTP field.\n\
                You will need this value to decode the resulting root token, so keep it safe.\n\n";
    Output::new(output::columns(&rows)).with_notes(if has("otp") { note } else { "" })
}

const ATTEMPT: &str = "sys/generate-root/attempt";
const UPDATE: &str = "sys/generate-root/update";
const ALPHABET: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
/// The length of a token.
const OTP_LENGTH: usize = 28;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden;

    #[test]
    fn a_token_is_decoded_as_it_was_encoded() {
        assert_eq!(decode("CRQQSg", "abcd").ok().as_deref(), Some("hvs."));
        assert_eq!(decode("CRQQSg==", "abcd").ok().as_deref(), Some("hvs."));
        for (encoded, otp) in [("CRQQSg", "abc"), ("?", "abcd"), ("", "canary"), ("/////w", "aaaa")]
        {
            let failure = decode(encoded, otp).expect_err("no token").to_string();
            assert!(!failure.contains("canary"), "{failure}");
        }
    }

    #[test]
    fn passwords_are_as_long_as_tokens_and_differ() {
        let (one, other) = (make_otp().expect("made"), make_otp().expect("made"));
        assert_eq!((one.len(), other.len()), (OTP_LENGTH, OTP_LENGTH));
        assert!(one.bytes().all(|character| character.is_ascii_alphanumeric()));
        assert_ne!(one, other);
    }

    #[test]
    fn progress_matches_the_golden_output() {
        let response = |otp: &str, encoded: &str| {
            let data = json!({
                "nonce": "n-1", "started": true, "progress": 1, "required": 3, "complete": false,
                "encoded_token": encoded, "encoded_root_token": encoded, "pgp_fingerprint": "",
                "otp": otp, "otp_length": 28,
            });
            Response { data, ..Response::default() }
        };
        let begun = render(&response("abc", ""), Format::Table);
        golden("output/generate-root-init.txt", &(begun.notes + &begun.text));
        let ended = render(&response("", "CRQQSg"), Format::Table);
        golden("output/generate-root-end.txt", &(ended.notes + &ended.text));
    }
}
