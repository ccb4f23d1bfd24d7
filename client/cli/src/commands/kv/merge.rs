//! `conclave import`. Unlike `kv import`, it keeps the secret's other keys.

use clap::Args;

use super::import_file;
use super::location::Location;
use super::syntax::Syntax;
use super::update::Update;
use crate::commands::project_file::Selector;
use crate::{Context, Failure, Output};

#[derive(Debug, Args)]
#[command(override_usage = "conclave import [OPTIONS] [PATH] <FILE>")]
pub(crate) struct Merge {
    /// The secret's path, unless it is the project's; then the file, or - for standard input
    #[arg(value_name = "ARGUMENT", required = true)]
    arguments: Vec<String>,
    #[command(flatten)]
    selector: Selector,
    /// Syntax of the file [default: detected from its name or content]
    #[arg(long, value_enum, ignore_case = true)]
    syntax: Option<Syntax>,
    /// List the keys that would change, and change nothing
    #[arg(long)]
    dry_run: bool,
}

impl Merge {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (path, file) = match &self.arguments[..] {
            [file] => (None, file),
            [path, file] => (Some(path.as_str()), file),
            _ => return Err(Failure::local("specify one file, after an optional path".into())),
        };
        let location = Location::select(context, &self.selector, path)?;
        let path = location.as_typed();
        let new = import_file::read(file, self.syntax)?;
        let mut update = Update::begin(context, &location).await?;
        if self.dry_run {
            let all = update.fields.clone().into_iter().chain(new).collect();
            let message = format!("Dry run for {path}: {}", update.summary(&all));
            return Ok(
                Output::message(context.format()?, &message).with_notes(&update.warnings(&all))
            );
        }
        let saved = update.commit(|fields| {
            fields.extend(new.clone());
            Ok(())
        });
        saved.await
    }
}
