//! `conclave operator unseal`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use conclave_routes::status::Health;
use conclave_sdk::Operation;

use crate::commands::status;
use crate::{Context, Failure, Output};

#[derive(Args)]
pub(crate) struct Unseal {
    /// A key share in base64 or hex, or the static key of a cluster without shares. Omit it to be
    /// prompted or to read a line from standard input, because other users can see command lines
    #[arg(value_name = "KEY")]
    key: Option<String>,
    /// Discard the key shares submitted so far
    #[arg(long)]
    reset: bool,
    /// Approve the migration to the node's configured seal
    #[arg(long)]
    migrate: bool,
}

impl std::fmt::Debug for Unseal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Unseal").field("reset", &self.reset).finish_non_exhaustive()
    }
}

impl Unseal {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let address = context.node_address()?;
        let operator = context.client().await?.operator();
        let status = if self.reset {
            operator.unseal_reset(&address).await
        } else if self.migrate {
            operator.unseal_and_migrate(&address, self.key(context)?).await
        } else {
            operator.unseal(&address, self.key(context)?).await
        };
        let mut status = status
            .map_err(|error| context.failure("unsealing", Operation::Write, "sys/unseal", error))?;
        let details = Box::pin(status::complete(context, &mut status, Health::default())).await;
        // Progress is a success, even if the node needs more shares.
        Ok(Output::new(status::render_with(&status, None, &details, format).text))
    }

    fn key(&self, context: &Context) -> Result<Vec<u8>, Failure> {
        let text = match &self.key {
            Some(key) => key.trim().to_owned(),
            None => context.prompt("Unseal Key (will be hidden): ")?,
        };
        decode(&text).map_err(|failure| failure.remote_in_vault(context.style))
    }
}

/// Tries hex, then base64. The error does not quote the key.
fn decode(text: &str) -> Result<Vec<u8>, Failure> {
    let key = hex::decode(text).ok().or_else(|| STANDARD.decode(text).ok());
    key.filter(|key| !key.is_empty())
        .ok_or_else(|| Failure::local("the key must be a valid hex or base64 string".into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_may_be_hex_or_base64() {
        let key: Vec<u8> = (0..33).collect();
        assert_eq!(decode(&hex::encode(&key)).expect("hexadecimal"), key);
        assert_eq!(decode(&STANDARD.encode(&key)).expect("base64"), key);
    }

    #[test]
    fn an_invalid_key_is_not_quoted() {
        for text in ["", "canary!"] {
            let failure = decode(text).expect_err("not a key");
            assert!(!failure.to_string().contains("canary"));
        }
    }
}
