//! `conclave kv list` and `scan`.

use clap::{Arg, Args};
use conclave_sdk::Operation;

use super::place::Place;
use super::{Context, Failure};
use crate::commands::list::{Page, nothing_below, show};
use crate::output::Output;

#[derive(Debug, Args)]
#[command(mut_arg("path", optional_with_mount))]
pub(crate) struct List {
    #[command(flatten)]
    place: Place,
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
        let path = self.place.directory(&api).await?.path("metadata");
        match api.names(operation, &path, &self.page.query()).await? {
            Some(answer) => show(&answer, format, &path),
            None => nothing_below(&path, format, context.style),
        }
    }
}

/// With `-mount`, the path defaults to the mount's root.
fn optional_with_mount(path: Arg) -> Arg {
    path.required(false).required_unless_present("mount").default_value("").hide_default_value(true)
}
