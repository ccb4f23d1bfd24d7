//! `conclave namespace unlock`.

use clap::Args;
use serde_json::json;

use super::routes::lock_route;
use crate::{Context, Failure, Output};

#[derive(Args)]
pub(crate) struct Unlock {
    /// The key returned by `namespace lock`; not needed with a root token
    #[arg(long, value_name = "KEY")]
    unlock_key: Option<String>,
    /// Path relative to the current namespace [default: the current namespace]
    #[arg(value_name = "PATH")]
    path: Option<String>,
}

impl std::fmt::Debug for Unlock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Unlock").field("path", &self.path).finish_non_exhaustive()
    }
}

impl Unlock {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let route = lock_route("unlock", self.path.as_deref())?;
        let body = json!({"unlock_key": self.unlock_key.as_deref().unwrap_or_default()});
        context.api().await?.write("unlocking namespace", &route, &body).await?;
        Ok(Output::silent())
    }
}
