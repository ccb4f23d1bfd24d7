//! `conclave namespace lock`.

use clap::Args;
use serde_json::json;

use super::{Context, Failure, lock_place};
use crate::output::Output;

/// Refuse all requests to a namespace and those below. The key that ends this is shown once.
#[derive(Debug, Args)]
pub(crate) struct Lock {
    /// The namespace, seen from this one; without it, this one
    #[arg(value_name = "PATH")]
    path: Option<String>,
}

impl Lock {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let place = lock_place("lock", self.path.as_deref())?;
        let answer =
            context.wrapping_api().await?.write("locking namespace", &place, &json!({})).await?;
        answer.show(format, None)
    }
}
