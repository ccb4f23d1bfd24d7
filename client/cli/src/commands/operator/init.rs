//! `conclave operator init`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use conclave_sdk::{InitResult, Operation};
use serde_json::{Value, json};

use super::{Context, Failure, pgp};
use crate::output::{Format, Output};
use crate::style::Style;

#[derive(Debug, Default, Args)]
pub(crate) struct Init {
    /// Number of shares to split the unseal key into [default: 5]
    #[arg(short = 'n', long, value_name = "NUMBER")]
    key_shares: Option<u32>,
    /// Number of key shares required to unseal [default: 3]
    #[arg(short = 't', long, value_name = "NUMBER")]
    key_threshold: Option<u32>,
    /// With auto-unseal, the number of recovery key shares; with 0, a lost root token cannot be
    /// replaced [default: -key-shares]
    #[arg(long, value_name = "NUMBER")]
    recovery_shares: Option<u32>,
    /// Number of recovery key shares required [default: -key-threshold]
    #[arg(long, value_name = "NUMBER")]
    recovery_threshold: Option<u32>,
    /// Comma-separated files with PGP public keys that encrypt the key shares, one per share
    #[arg(long, value_name = "FILES", value_delimiter = ',')]
    pgp_keys: Vec<String>,
    /// The same for the recovery key shares
    #[arg(long, value_name = "FILES", value_delimiter = ',')]
    recovery_pgp_keys: Vec<String>,
    /// File with a PGP public key that encrypts the root token
    #[arg(long, value_name = "FILE")]
    root_token_pgp_key: Option<String>,
    /// Accepted for compatibility; has no effect
    #[arg(long = "stored-shares", hide = true, allow_negative_numbers = true)]
    _stored_shares: Option<i32>,
    /// Only report the status; exits with 0 if initialized, 1 on error, 2 if not initialized
    #[arg(long)]
    status: bool,
}

impl Init {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let address = context.node_address()?;
        if self.status {
            let asked =
                async { Ok(context.client().await?.operator().status(Some(&address)).await?) };
            let asked = asked.await.map_err(|failure: Failure| Failure::local(failure.to_string()));
            return asked.map(|status| tell(status.initialized, format, context.style));
        }
        context.refuse_wrapping()?;
        let operator = context.client().await?.operator();
        let status = operator.status(Some(&address)).await?;
        let (shares, threshold) = self.split(&status.seal_type)?;
        let encrypts = !(self.pgp_keys.is_empty() && self.recovery_pgp_keys.is_empty())
            || self.root_token_pgp_key.is_some();
        let made = if encrypts {
            self.init_encrypted(context, shares, threshold).await
        } else {
            operator.init(&address, shares, threshold).await.map_err(Failure::from)
        };
        let made = made.map_err(|failure| next_step(failure, status.initialized))?;
        let shown = if format.is_table() {
            Output::good(render(&made, &status.seal_type, shares, threshold))
                .with_notes(if encrypts { pgp::HOW_TO_DECRYPT } else { "" })
        } else {
            Output::document(format, &document(&made, &status.seal_type, shares, threshold))
        };
        Ok(shown.told_once(KEYS_LOST))
    }

    async fn init_encrypted(
        &self,
        context: &Context,
        shares: u32,
        threshold: u32,
    ) -> Result<InitResult, Failure> {
        let body = json!({
            "secret_shares": shares,
            "secret_threshold": threshold,
            "pgp_keys": pgp::read_keys(&self.pgp_keys)?,
            "recovery_pgp_keys": pgp::read_keys(&self.recovery_pgp_keys)?,
            "root_token_pgp_key": self.root_token_pgp_key.as_deref().map(pgp::read_key).transpose()?,
        });
        let logical = context.http_client().await?.logical();
        let made = logical.call(Operation::Write, "sys/init", Some(&body)).await?.value()?;
        let keys = ["keys", "recovery_keys"].into_iter().filter_map(|name| made[name].as_array());
        let keys = keys.flatten().filter_map(|key| Some(hex::decode(key.as_str()?).ok()?.into()));
        let root_token = made["root_token"].as_str().unwrap_or_default().to_owned();
        Ok(InitResult { keys: keys.collect(), root_token })
    }

    /// The number of shares and the threshold.
    fn split(&self, seal_type: &str) -> Result<(u32, u32), Failure> {
        if seal_type == SHAMIR && self.recovery_shares.or(self.recovery_threshold).is_some() {
            let message = "the Shamir seal has no recovery key; use -key-shares, -key-threshold and -pgp-keys";
            return Err(Failure::local(message.into()));
        }
        let shares = self.recovery_shares.or(self.key_shares).unwrap_or(5);
        let threshold = self.recovery_threshold.or(self.key_threshold);
        Ok((shares, threshold.unwrap_or(if shares == 0 { 0 } else { 3 })))
    }
}

fn tell(initialized: bool, format: Format, style: Style) -> Output {
    let (word, code) = if initialized { ("", crate::EXIT_GOOD) } else { ("not ", EXIT_NOT_DONE) };
    let told = if format.is_table() {
        Output::good(format!("{} is {word}initialized\n", style.product()))
    } else {
        let key = if style == Style::Conclave { "initialized" } else { "Initialized" };
        Output::document(format, &json!({ key: initialized }))
    };
    told.with_code(code)
}

/// Adds advice to the error for a cluster that is already initialized.
fn next_step(failure: Failure, initialized: bool) -> Failure {
    match failure {
        Failure::Server(message) if initialized => Failure::Server(format!(
            "{message}; see `conclave status`, and run `conclave operator unseal` if it is sealed"
        )),
        other => other,
    }
}

fn render(made: &InitResult, seal_type: &str, shares: u32, threshold: u32) -> String {
    let kind = if seal_type == SHAMIR { "Unseal" } else { "Recovery" };
    let mut text = String::new();
    for (place, key) in (1..).zip(&made.keys) {
        text += &format!("{kind} Key {place}: {}\n", STANDARD.encode(key));
    }
    text += &format!("\nInitial Root Token: {}\n\n", made.root_token);
    text += if seal_type == SHAMIR { "" } else { "The nodes unseal automatically.\n" };
    if !made.keys.is_empty() {
        text += &format!(
            "The key is split into {shares} shares with a threshold of {threshold}. The shares \
             are shown only\nonce. Give each to a different person, and do not store them on \
             the nodes.\n"
        );
    }
    text
}

fn document(made: &InitResult, seal_type: &str, shares: u32, threshold: u32) -> Value {
    let base64: Vec<String> = made.keys.iter().map(|key| STANDARD.encode(key)).collect();
    let hexadecimal: Vec<String> = made.keys.iter().map(hex::encode).collect();
    let (here, there) =
        if seal_type == SHAMIR { ("unseal", "recovery") } else { ("recovery", "unseal") };
    let mut document = serde_json::Map::new();
    for (kind, given) in [(here, true), (there, false)] {
        let keys = |keys: &[String]| if given { json!(keys) } else { json!([]) };
        let number = |number: u32| if given { json!(number) } else { json!(0) };
        let names = if kind == "unseal" {
            ["unseal_keys_b64", "unseal_keys_hex", "unseal_shares", "unseal_threshold"]
        } else {
            [
                "recovery_keys_b64",
                "recovery_keys_hex",
                "recovery_keys_shares",
                "recovery_keys_threshold",
            ]
        };
        let values = [keys(&base64), keys(&hexadecimal), number(shares), number(threshold)];
        document.extend(names.map(str::to_owned).into_iter().zip(values));
    }
    document.insert("root_token".into(), json!(made.root_token));
    Value::Object(document)
}

/// A new cluster has no data to lose.
const KEYS_LOST: &str = "it contained the new cluster's key shares and root token; stop the nodes, empty their data \
 directories and initialize again";
const EXIT_NOT_DONE: u8 = 2;
const SHAMIR: &str = "shamir";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{golden, output};

    fn made() -> InitResult {
        let keys = vec![vec![1; 33].into(), vec![2; 33].into()];
        InitResult { keys, root_token: "hvs.000000000000000000000000".into() }
    }

    #[test]
    fn keys_and_token_are_shown_as_agreed() {
        golden::check("output/init.txt", &render(&made(), "shamir", 2, 1));
        golden::check("output/init.json", &output::pretty(&document(&made(), "shamir", 2, 1)));
    }

    #[test]
    fn with_a_seal_that_opens_by_itself_there_are_recovery_keys_or_none() {
        golden::check("output/init-static.txt", &render(&made(), "static", 2, 1));
        let none = InitResult { keys: Vec::new(), ..made() };
        golden::check("output/init-static-none.txt", &render(&none, "static", 0, 0));
        let document = document(&none, "static", 0, 0);
        golden::check("output/init-static-none.json", &output::pretty(&document));
    }

    #[test]
    fn the_exit_code_tells_whether_it_is_done() {
        let told = tell(true, Format::Table, Style::Vault);
        assert_eq!((told.text.as_str(), told.code), ("Vault is initialized\n", 0));
        let told = tell(false, Format::Json, Style::Conclave);
        assert_eq!((told.text.as_str(), told.code), ("{\n  \"initialized\": false\n}\n", 2));
        assert_eq!(tell(true, Format::Raw, Style::Bao).text, "{\"Initialized\":true}\n");
    }

    #[test]
    fn who_initialises_again_learns_the_way_on() {
        let refused = || Failure::Server("Vault is already initialized".into());
        let told = next_step(refused(), true).to_string();
        assert!(told.starts_with("Vault is already initialized; see `conclave status`"), "{told}");
        assert_eq!(next_step(refused(), false).to_string(), "Vault is already initialized");
    }

    #[test]
    fn there_are_five_shares_of_either_key_unless_it_is_said() {
        let split = |init: Init| ["shamir", "static"].map(|seal| init.split(seal).ok());
        assert_eq!(split(Init::default()), [Some((5, 3)); 2]);
        let one = || Init { key_shares: Some(1), key_threshold: Some(1), ..Init::default() };
        assert_eq!(split(one()), [Some((1, 1)); 2]);
        let recovery = Init { recovery_shares: Some(3), recovery_threshold: Some(2), ..one() };
        assert_eq!(split(recovery), [None, Some((3, 2))]);
        assert_eq!(split(Init { recovery_shares: Some(0), ..Init::default() })[1], Some((0, 0)));
    }
}
