//! `conclave kv list` and `scan`.

use clap::{Arg, Args};
use conclave_sdk::Operation;

use super::location::Location;
use crate::commands::list::{Page, no_keys, show};
use crate::{Context, Failure, Output};

#[derive(Debug, Args)]
#[command(mut_arg("path", optional_with_mount))]
pub(crate) struct List {
    #[command(flatten)]
    location: Location,
    #[command(flatten)]
    page: Page,
}

impl List {
    pub(crate) async fn run(
        &self,
        operation: Operation,
        context: &Context,
    ) -> Result<Output, Failure> {
        let format = context.format()?;
        let api = context.api().await?;
        let path = self.location.directory(&api).await?.path("metadata");
        match api.keys(operation, &path, &self.page.query()).await? {
            Some(response) => show(&response, format, &path),
            None => no_keys(&path, format, context.style),
        }
    }
}

/// With `-mount`, the path defaults to the mount's root.
fn optional_with_mount(path: Arg) -> Arg {
    path.required(false).required_unless_present("mount").default_value("").hide_default_value(true)
}
