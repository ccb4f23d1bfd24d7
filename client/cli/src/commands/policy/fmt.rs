//! `conclave policy fmt`.

use std::path::{Path, PathBuf};

use clap::Args;

use super::arguments::read_text;
use super::layout;
use crate::{Context, Failure, Output};

#[derive(Debug, Args)]
pub(crate) struct Fmt {
    /// File to rewrite in place; - reads standard input and prints the result
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

impl Fmt {
    pub(crate) fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.message_format()?;
        let text = read_text(&self.file)?;
        let name = self.file.display();
        let formatted = layout::format(&text)
            .map_err(|why| Failure::local(format!("Error formatting policy: {name}:{why}")))?;
        if self.file == Path::new("-") {
            return Ok(Output::new(formatted));
        }
        if formatted != text {
            std::fs::write(&self.file, &formatted)
                .map_err(|error| Failure::local(format!("cannot write {name}: {error}")))?;
        }
        Ok(Output::message(format, &format!("Success! Formatted policy: {name}")))
    }
}
