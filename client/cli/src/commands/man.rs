//! `conclave man`: writes a man page for each command.

use std::path::PathBuf;

use clap::Args;

use crate::{Failure, Output};

#[derive(Debug, Args)]
pub(crate) struct Man {
    /// The directory; it is created if necessary
    directory: PathBuf,
}

impl Man {
    pub(crate) fn run(&self, root: clap::Command) -> Result<Output, Failure> {
        let name = self.directory.display();
        std::fs::create_dir_all(&self.directory)
            .and_then(|()| clap_mangen::generate_to(root, &self.directory))
            .map_err(|error| Failure::local(format!("cannot write to {name}: {error}")))?;
        Ok(Output::new(format!("Wrote the man pages to {name}\n")))
    }
}
