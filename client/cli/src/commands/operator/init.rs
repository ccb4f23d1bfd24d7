//! `conclave operator init`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use conclave_sdk::{InitResult, Operation};
use serde_json::{Value, json};

use super::init_token::InitToken;
use super::pgp;
use crate::{Context, Failure, Format, Output, Style, exit};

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
    #[command(flatten)]
    init_token: InitToken,
    /// Create an empty cluster on a node that has lost its data, to restore a backup into it
    #[arg(long)]
    new_cluster: bool,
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
            let result =
                async { Ok(context.client().await?.operator().status(Some(&address)).await?) };
            let result =
                result.await.map_err(|failure: Failure| Failure::local(failure.to_string()));
            return result.map(|status| render_status(status.initialized, format, context.style));
        }
        context.refuse_wrapping()?;
        let operator = self.init_token.apply(context, context.client().await?)?.operator();
        let status = operator.status(Some(&address)).await?;
        let (shares, threshold) = self.split(&status.seal_type)?;
        let encrypts = !(self.pgp_keys.is_empty() && self.recovery_pgp_keys.is_empty())
            || self.root_token_pgp_key.is_some();
        let failed = |error| context.failure("initializing", Operation::Write, "sys/init", error);
        let init = if encrypts || self.new_cluster {
            self.init_over_http(context, shares, threshold).await
        } else {
            operator.init(&address, shares, threshold).await.map_err(failed)
        };
        let init = init.map_err(|failure| with_advice(failure, status.initialized))?;
        let shown = if format.is_table() {
            let mut text = render(&init, &status.seal_type, shares, threshold);
            if context.style != Style::Conclave {
                let product = context.style.product();
                text += &match status.seal_type.as_str() {
                    SHAMIR => format!(
                        "\n{product} initialized with {shares} key shares and a key threshold of \
                         {threshold}.\n"
                    ),
                    _ => format!("\nSuccess! {product} is initialized\n"),
                };
            }
            Output::new(text).with_notes(if encrypts { pgp::HOW_TO_DECRYPT } else { "" })
        } else {
            Output::document(format, &document(&init, &status.seal_type, shares, threshold))
        };
        Ok(shown.shown_once(KEYS_LOST))
    }

    /// Initializes with the options that the gRPC API lacks.
    async fn init_over_http(
        &self,
        context: &Context,
        shares: u32,
        threshold: u32,
    ) -> Result<InitResult, Failure> {
        let body = json!({
            "secret_shares": shares,
            "secret_threshold": threshold,
            "new_cluster": self.new_cluster,
            "pgp_keys": pgp::read_keys(&self.pgp_keys)?,
            "recovery_pgp_keys": pgp::read_keys(&self.recovery_pgp_keys)?,
            "root_token_pgp_key": self.root_token_pgp_key.as_deref().map(pgp::read_key).transpose()?,
        });
        let logical = self.init_token.apply(context, context.http_client().await?)?.logical();
        let init = logical.call(Operation::Write, "sys/init", Some(&body)).await?.value()?;
        let keys = ["keys", "recovery_keys"].into_iter().filter_map(|name| init[name].as_array());
        let keys = keys.flatten().filter_map(|key| Some(hex::decode(key.as_str()?).ok()?.into()));
        let root_token = init["root_token"].as_str().unwrap_or_default().to_owned();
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

fn render_status(initialized: bool, format: Format, style: Style) -> Output {
    let (negation, code) =
        if initialized { ("", exit::SUCCESS) } else { ("not ", EXIT_NOT_INITIALIZED) };
    let output = if format.is_table() {
        Output::new(format!("{} is {negation}initialized\n", style.product()))
    } else {
        let key = if style == Style::Conclave { "initialized" } else { "Initialized" };
        Output::document(format, &json!({ key: initialized }))
    };
    output.with_code(code)
}

/// Adds advice to the error for a cluster that is already initialized.
fn with_advice(failure: Failure, initialized: bool) -> Failure {
    match failure {
        Failure::Server(message) if initialized => Failure::Server(format!(
            "{message}; see `conclave status`, and run `conclave operator unseal` if it is sealed"
        )),
        other => other,
    }
}

fn render(init: &InitResult, seal_type: &str, shares: u32, threshold: u32) -> String {
    let kind = if seal_type == SHAMIR { "Unseal" } else { "Recovery" };
    let mut text = String::new();
    for (number, key) in (1..).zip(&init.keys) {
        text += &format!("{kind} Key {number}: {}\n", STANDARD.encode(key));
    }
    text += &format!("\nInitial Root Token: {}\n\n", init.root_token);
    text += if seal_type == SHAMIR { "" } else { "The nodes unseal automatically.\n" };
    if !init.keys.is_empty() {
        text += &format!(
            "The key is split into {shares} shares with a threshold of {threshold}. The shares \
             are shown only\nonce. Give each to a different person, and do not store them on \
             the nodes.\nTell them that enough shares and a backup reveal every secret.\n"
        );
    }
    text
}

fn document(init: &InitResult, seal_type: &str, shares: u32, threshold: u32) -> Value {
    let base64: Vec<String> = init.keys.iter().map(|key| STANDARD.encode(key)).collect();
    let hexadecimal: Vec<String> = init.keys.iter().map(hex::encode).collect();
    let (used, unused) =
        if seal_type == SHAMIR { ("unseal", "recovery") } else { ("recovery", "unseal") };
    let mut document = serde_json::Map::new();
    for (kind, given) in [(used, true), (unused, false)] {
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
    document.insert("root_token".into(), json!(init.root_token));
    Value::Object(document)
}

/// A new cluster has no data to lose.
const KEYS_LOST: &str = "it contained the new cluster's key shares and root token; stop the nodes, empty their data \
 directories and initialize again";
const EXIT_NOT_INITIALIZED: exit::Code = 2;
const SHAMIR: &str = "shamir";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output;
    use crate::testing::golden;

    fn init() -> InitResult {
        let keys = vec![vec![1; 33].into(), vec![2; 33].into()];
        InitResult { keys, root_token: "hvs.000000000000000000000000".into() }
    }

    #[test]
    fn keys_and_token_match_the_golden_output() {
        golden("output/init.txt", &render(&init(), "shamir", 2, 1));
        golden("output/init.json", &output::pretty(&document(&init(), "shamir", 2, 1)));
    }

    #[test]
    fn auto_unseal_prints_recovery_keys_or_none() {
        golden("output/init-static.txt", &render(&init(), "static", 2, 1));
        let none = InitResult { keys: Vec::new(), ..init() };
        golden("output/init-static-none.txt", &render(&none, "static", 0, 0));
        let document = document(&none, "static", 0, 0);
        golden("output/init-static-none.json", &output::pretty(&document));
    }

    #[test]
    fn the_status_exit_code_shows_whether_the_cluster_is_initialized() {
        let output = render_status(true, Format::Table, Style::Vault);
        assert_eq!((output.text.as_str(), output.code), ("Vault is initialized\n", 0));
        let output = render_status(false, Format::Json, Style::Conclave);
        assert_eq!((output.text.as_str(), output.code), ("{\n  \"initialized\": false\n}\n", 2));
        assert_eq!(render_status(true, Format::Raw, Style::Bao).text, "{\"Initialized\":true}\n");
    }

    #[test]
    fn initializing_twice_suggests_the_next_step() {
        let refused = || Failure::Server("Vault is already initialized".into());
        let output = with_advice(refused(), true).to_string();
        assert!(
            output.starts_with("Vault is already initialized; see `conclave status`"),
            "{output}"
        );
        assert_eq!(with_advice(refused(), false).to_string(), "Vault is already initialized");
    }

    #[test]
    fn both_key_types_default_to_five_shares() {
        let split = |init: Init| ["shamir", "static"].map(|seal| init.split(seal).ok());
        assert_eq!(split(Init::default()), [Some((5, 3)); 2]);
        let one = || Init { key_shares: Some(1), key_threshold: Some(1), ..Init::default() };
        assert_eq!(split(one()), [Some((1, 1)); 2]);
        let recovery = Init { recovery_shares: Some(3), recovery_threshold: Some(2), ..one() };
        assert_eq!(split(recovery), [None, Some((3, 2))]);
        assert_eq!(split(Init { recovery_shares: Some(0), ..Init::default() })[1], Some((0, 0)));
    }
}
