//! `conclave namespace lookup`.

use std::collections::BTreeMap;

use clap::Args;
use conclave_sdk::Operation;

use super::routes::{not_found, route};
use crate::{Context, Failure, Output};

#[derive(Debug, Args)]
pub(crate) struct Lookup {
    /// Print only this field of the response
    #[arg(long, value_name = "FIELD")]
    field: Option<String>,
    /// Path relative to the current namespace
    #[arg(value_name = "PATH")]
    path: String,
}

impl Lookup {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let route = route(&self.path)?;
        let (api, query) = (context.api().await?, BTreeMap::new());
        let response =
            api.call("looking up namespace", Operation::Read, &route, &query, None).await;
        response.map_err(not_found)?.show(format, self.field.as_deref())
    }
}
