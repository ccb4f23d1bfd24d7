//! `conclave lease retry`, `force` and `repair`.

use std::collections::BTreeMap;

use clap::Args;
use conclave_sdk::Operation;
use serde_json::json;

use super::failing;
use crate::commands::write::Change;
use crate::{Context, Failure, Output, Response, path};

/// Pending revocations of one mount.
#[derive(Debug, Args)]
pub(crate) struct Selection {
    /// Only the leases of this connection
    #[arg(long, value_name = "NAME")]
    connection: Option<String>,
    /// Only this lease
    #[arg(long, value_name = "ID")]
    lease_id: Option<String>,
    /// Mount accessor, as shown by `conclave lease failing`
    #[arg(value_name = "ACCESSOR")]
    accessor: String,
}

impl Selection {
    /// Exits with 2 if any lease remains.
    pub(crate) async fn retry(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let data = self.send(context, "retry", "retrying revocations").await?.data;
        let (revoked, remaining) = (&data["revoked"], &data["remaining"]);
        let output = match data["error"].as_str().unwrap_or_default() {
            _ if !format.is_table() => Output::document(format, &data),
            _ if remaining == 0 => {
                Output::message(format, &format!("Success! Leases revoked: {revoked}"))
            }
            error => Output::new(format!(
                "Leases revoked: {revoked}; still pending: {remaining}\nLast error: {}\n",
                error.replace(char::is_control, " ")
            )),
        };
        Ok(if remaining == 0 { output } else { output.with_code(2) })
    }

    pub(crate) async fn force(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let data = self.send(context, "force", "discarding leases").await?.data;
        let output = match data["leases"].as_array().filter(|leases| !leases.is_empty()) {
            _ if !format.is_table() => Output::document(format, &data),
            Some(leases) => Output::new(failing::table(leases, false)),
            None => return Ok(Output::message(format, "No pending revocation matches.")),
        };
        Ok(output.with_notes(&format!(
            "WARNING! Leases discarded: {}. Their credentials may still exist, and the server's \
             log names each one; remove them by hand.\n",
            data["lease_count"]
        )))
    }

    async fn send(&self, context: &Context, verb: &str, action: &str) -> Result<Response, Failure> {
        let path = format!("sys/leases/{verb}/{}", check_accessor(&self.accessor)?);
        let mut body = json!({});
        for (field, value) in [("connection", &self.connection), ("lease_id", &self.lease_id)] {
            if let Some(value) = value {
                body[field] = value.as_str().into();
            }
        }
        context.api().await?.write(action, &path, &body).await
    }
}

/// Refuses a lease ID or a mount's path, which the other `lease` commands take.
fn check_accessor(text: &str) -> Result<String, Failure> {
    let accessor = path::clean(text)?;
    if accessor.contains('/') {
        return Err(Failure::local(format!(
            "{text:?} is not a mount accessor; `conclave lease failing` shows them"
        )));
    }
    Ok(accessor)
}

#[derive(Args)]
pub(crate) struct Repair {
    /// Mount accessor, as shown by `conclave lease failing`
    #[arg(value_name = "ACCESSOR")]
    accessor: String,
    /// Path within the mount, such as `config/orders`
    #[arg(value_name = "PATH")]
    path: String,
    /// key=value, key=@file or key=- (standard input); without any, the settings are read
    #[arg(value_name = "DATA")]
    data: Vec<String>,
}

impl std::fmt::Debug for Repair {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Repair").field("path", &self.path).finish_non_exhaustive()
    }
}

impl Repair {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let accessor = check_accessor(&self.accessor)?;
        let path = format!("sys/leases/repair/{accessor}/{}", path::clean(&self.path)?);
        if self.data.is_empty() {
            let format = context.format()?;
            let found = context.api().await?.read(&path, &BTreeMap::new()).await?;
            let missing = || Failure::local(format!("No value found at {path}"));
            return found.ok_or_else(missing)?.show(format, None);
        }
        let change = Change { operation: Operation::Write, field: None, mfa: &[] };
        let written = change.send(context, &path, &self.data, false).await?;
        Ok(written.with_notes(&format!(
            "Revocation is retried within a minute, or now with: conclave lease retry {accessor}\n"
        )))
    }
}
