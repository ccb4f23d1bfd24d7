//! `conclave namespace lock`.

use clap::Args;
use serde_json::json;

use super::routes::lock_route;
use crate::{Context, Failure, Output};

#[derive(Debug, Args)]
pub(crate) struct Lock {
    /// Path relative to the current namespace [default: the current namespace]
    #[arg(value_name = "PATH")]
    path: Option<String>,
}

impl Lock {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let route = lock_route("lock", self.path.as_deref())?;
        let response =
            context.wrapping_api().await?.write("locking namespace", &route, &json!({})).await?;
        response.show(format, None)
    }
}
