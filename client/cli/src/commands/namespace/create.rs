//! `conclave namespace create`.

use clap::Args;
use serde_json::{Value, json};

use super::routes::route;
use crate::{Context, Failure, Output, Response, values};

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Custom metadata as key=value; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    custom_metadata: Vec<String>,
    /// Give the namespace its own seal with this many key shares, which are shown only once
    #[arg(long, value_name = "NUMBER", requires = "key_threshold")]
    key_shares: Option<u8>,
    /// Number of key shares required to unseal the namespace
    #[arg(long, value_name = "NUMBER", requires = "key_shares")]
    key_threshold: Option<u8>,
    /// Print only this field of the response
    #[arg(long, value_name = "FIELD")]
    field: Option<String>,
    /// Path relative to the current namespace; its parent must exist
    #[arg(value_name = "PATH")]
    path: String,
}

impl Create {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let route = route(&self.path)?;
        context.check_field(self.field.as_deref())?;
        let api = context.wrapping_api().await?;
        let mut response = api.write("creating namespace", &route, &self.body()?).await?;
        let is_for_humans = format.is_table() && self.field.is_none();
        let shares = if is_for_humans { take_shares(&mut response) } else { String::new() };
        let shown = response.show(format, self.field.as_deref())?;
        let advice_if_lost = self.key_shares.and(Some(SHARES_LOST));
        Ok(Output { text: shares + &shown.text, advice_if_lost, ..shown })
    }

    fn body(&self) -> Result<Value, Failure> {
        let mut body = json!({"custom_metadata": values::pairs(&self.custom_metadata)?});
        if let (Some(shares), Some(threshold)) = (self.key_shares, self.key_threshold) {
            let seal = format!("seal \"shamir\" {{ shares = {shares} threshold = {threshold} }}");
            body["seal"] = seal.into();
        }
        Ok(body)
    }
}

/// Removes the key shares from the response, and renders one per line.
fn take_shares(response: &mut Response) -> String {
    let shares = response.data.as_object_mut().and_then(|data| data.remove("key_shares"));
    let Some(Value::Array(shares)) = shares else { return String::new() };
    let shares = (1..).zip(shares.iter().filter_map(Value::as_str));
    let lines: String =
        shares.map(|(number, share)| format!("Unseal Key {number}: {share}\n")).collect();
    lines + "\nThe shares are shown only once. Give each to a different person.\n\n"
}

const SHARES_LOST: &str =
    "it contained the namespace's key shares; delete the namespace and create it again";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seal_flags_become_a_seal_block_and_shares_are_printed_by_line() {
        let mut create = Create {
            custom_metadata: Vec::new(),
            key_shares: None,
            key_threshold: None,
            field: None,
            path: "team".into(),
        };
        assert_eq!(create.body().unwrap(), json!({"custom_metadata": {}}));
        (create.key_shares, create.key_threshold) = (Some(5), Some(3));
        let seal = "seal \"shamir\" { shares = 5 threshold = 3 }";
        assert_eq!(create.body().unwrap()["seal"], seal);

        let data = json!({"path": "team/", "key_shares": ["aa", "bb"]});
        let mut response = Response { data, ..Response::default() };
        let output = take_shares(&mut response);
        assert!(output.starts_with("Unseal Key 1: aa\nUnseal Key 2: bb\n\n"), "{output}");
        assert_eq!(response.data, json!({"path": "team/"}));
        assert_eq!(take_shares(&mut response), "");
    }
}
