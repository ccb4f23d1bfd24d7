//! `conclave lease renew`.

use clap::Args;
use serde_json::json;

use super::id::clean_id;
use crate::{Context, Failure, Output};

#[derive(Debug, Args)]
pub(crate) struct Renew {
    /// Requested TTL from now; the server may grant less
    #[arg(short, long, value_name = "DURATION")]
    increment: Option<String>,
    /// Print only this field of the response
    #[arg(long, value_name = "FIELD")]
    field: Option<String>,
    /// Lease ID
    #[arg(value_name = "ID")]
    id: String,
}

impl Renew {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let id = clean_id(&self.id)?;
        let mut body = json!({ "lease_id": id });
        if let Some(increment) = &self.increment {
            body["increment"] = increment.as_str().into();
        }
        let api = context.api().await?;
        let response = api.write(&format!("renewing {id}"), "sys/leases/renew", &body).await?;
        response.show(format, self.field.as_deref())
    }
}
