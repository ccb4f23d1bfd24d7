//! `conclave lease lookup`.

use clap::Args;
use serde_json::json;

use super::id::clean_id;
use crate::{Context, Failure, Output};

#[derive(Debug, Args)]
pub(crate) struct Lookup {
    /// Print only this field of the response
    #[arg(long, value_name = "FIELD")]
    field: Option<String>,
    /// Lease ID, such as `database/creds/app/…`
    #[arg(value_name = "ID")]
    id: String,
}

impl Lookup {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let id = clean_id(&self.id)?;
        let action = format!("looking up lease id {id}");
        let api = context.api().await?;
        let response = api.write(&action, "sys/leases/lookup", &json!({ "lease_id": id })).await?;
        response.show(format, self.field.as_deref())
    }
}
