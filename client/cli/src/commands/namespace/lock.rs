//! `conclave namespace lock`.

use clap::Args;
use serde_json::json;

use super::{Context, Failure, lock_place};
use crate::output::Output;

#[derive(Debug, Args)]
pub(crate) struct Lock {
    /// Path relative to the current namespace [default: the current namespace]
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
