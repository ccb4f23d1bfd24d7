//! The files that a template writes.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use crate::Error;
use crate::block::Block;
use crate::command::CommandLine;
use crate::files::{self, Account, Attributes};
use crate::template::ExtraFile;

pub(super) struct Destination {
    pub(super) path: PathBuf,
    /// With its timeout.
    pub(super) command: Option<(CommandLine, Duration)>,
    attributes: Attributes,
    creates_directories: bool,
    backup: bool,
}

impl Destination {
    pub(super) fn parse(block: &mut Block) -> Result<Self, Error> {
        let mut exec = block.block("exec")?;
        let command = CommandLine::parse(&mut exec)?.or(CommandLine::parse(block)?);
        let timeout = exec.duration("timeout")?.or(block.duration("command_timeout")?);
        let user = block.account("user", Account::User)?.or(block.account("uid", Account::User)?);
        let group =
            block.account("group", Account::Group)?.or(block.account("gid", Account::Group)?);
        Ok(Self {
            path: block.required("destination")?.into(),
            command: command.map(|command| (command, timeout.unwrap_or(Duration::from_secs(30)))),
            attributes: Attributes {
                mode: block.mode("perms")?.filter(|it| *it != 0),
                user,
                group,
            },
            creates_directories: block.flag("create_dest_dirs", true)?,
            backup: block.flag("backup", false)?,
        })
    }

    /// Returns whether the file changed.
    pub(super) fn write(&self, contents: &[u8]) -> Result<bool, Error> {
        let failed = Error::file("write", &self.path);
        if self.creates_directories {
            files::create_parent(&self.path).map_err(&failed)?;
        }
        if self.backup
            && let Ok(old) = files::read_destination(&self.path)
            && old != contents
        {
            let path = self.path.with_added_extension("bak");
            let mode = self.attributes.mode.or(files::attributes_of(&self.path).mode);
            files::write(&path, &old, Attributes { mode, ..self.attributes })
                .map_err(Error::file("write", &path))?;
        }
        files::write(&self.path, contents, self.attributes).map_err(failed)
    }
}

/// Returns whether the file changed.
pub(super) fn write_extra(file: &ExtraFile) -> io::Result<bool> {
    files::create_parent(&file.path)?;
    let appends = file.append && files::is_regular(&file.path);
    let mut contents = if appends { files::read_destination(&file.path)? } else { Vec::new() };
    contents.extend(&file.contents);
    files::write(&file.path, &contents, file.attributes)
}
