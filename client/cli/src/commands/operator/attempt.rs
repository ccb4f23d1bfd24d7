//! Selects the attempt of `generate-root` or `rekey`, and reads a key share for it.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;

use conclave_sdk::Operation;
use serde_json::{Value, json};

use crate::{Api, Context, Failure, Response, output, terminal};

/// The attempt that a command applies to.
pub(super) enum Attempt {
    /// `-nonce` specifies it.
    Named(String),
    /// The server reports that the attempt with this nonce is in progress.
    Current(String),
    /// There is no `-nonce` and no attempt in progress.
    Absent,
}

impl Attempt {
    /// Uses `nonce` if it is set, and otherwise awaits `status`. A caller with the nonce therefore
    /// needs no permission to read the status.
    pub(super) async fn choose(
        nonce: Option<&str>,
        status: impl Future<Output = Result<Response, Failure>>,
    ) -> Result<Self, Failure> {
        if let Some(nonce) = nonce.filter(|nonce| !nonce.is_empty()) {
            return Ok(Self::Named(nonce.to_owned()));
        }
        let status = status.await?.data;
        Ok(match status.get("nonce") {
            Some(nonce) if status["started"] == true => Self::Current(output::plain(nonce)),
            _ => Self::Absent,
        })
    }

    pub(super) async fn cancel(&self, api: &Api, path: &str, action: &str) -> Result<(), Failure> {
        let body = match self {
            Self::Named(nonce) | Self::Current(nonce) => Some(json!({ "nonce": nonce })),
            Self::Absent => None,
        };
        api.call(action, Operation::Delete, path, &BTreeMap::new(), body.as_ref()).await.map(drop)
    }

    /// Returns the request body that submits a key share, or `None` if there is no attempt. A `key`
    /// of `-` reads standard input, and `None` prompts.
    ///
    /// A script must specify the nonce, because another attempt may have started in the meantime.
    /// The terminal prompt shows the nonce instead.
    pub(super) fn share(
        &self,
        context: &Context,
        key: Option<&str>,
    ) -> Result<Option<Value>, Failure> {
        let prompt = |nonce| context.prompt(&format!("Operation nonce: {nonce}\n{PROMPT}"));
        let (nonce, key) = match (self, key) {
            (Self::Absent, _) => return Ok(None),
            (Self::Named(nonce), None) => (nonce, prompt(nonce)?),
            (Self::Current(nonce), None) if std::io::stdin().is_terminal() => {
                (nonce, prompt(nonce)?)
            }
            (Self::Named(nonce), Some("-")) => (nonce, terminal::read_secret(PROMPT)?),
            (Self::Named(nonce), Some(key)) => (nonce, key.trim().to_owned()),
            (Self::Current(_), _) => {
                let message = "Missing nonce value: specify it via the -nonce flag";
                return Err(Failure::local(message.into()));
            }
        };
        Ok(Some(json!({ "key": key, "nonce": nonce })))
    }
}

const PROMPT: &str = "Unseal Key (will be hidden): ";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::environment::Environment;
    use crate::flags::Global;
    use crate::style::Style;

    /// Submits the share `ab` as an argument. A `status` of `None` means that reading it is denied.
    async fn submit(named: Option<&str>, status: Option<Value>) -> Result<Option<Value>, Failure> {
        let status = status.map(|data| Response { data, ..Response::default() });
        let status = async { status.ok_or_else(|| Failure::local("permission denied".into())) };
        let attempt = Attempt::choose(named, status).await?;
        let context = Context::new(Global::default(), Environment::of([]), Style::Conclave);
        attempt.share(&context, Some(" ab "))
    }

    #[tokio::test]
    async fn a_nonce_needs_no_permission_to_read_the_status() {
        let body = submit(Some("n"), None).await.ok().flatten();
        assert_eq!(body, Some(json!({"key": "ab", "nonce": "n"})));
        assert!(submit(None, None).await.is_err());
    }

    #[tokio::test]
    async fn a_share_as_an_argument_requires_a_nonce() {
        for named in [None, Some("")] {
            let refusal = submit(named, Some(json!({"started": true, "nonce": "now"}))).await;
            assert!(refusal.is_err_and(|failure| failure.to_string().contains("-nonce")));
            let idle = submit(named, Some(json!({"started": false, "nonce": ""}))).await;
            assert_eq!(idle.ok(), Some(None));
        }
    }
}
