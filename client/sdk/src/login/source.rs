//! Where a credential comes from: a setting, an environment variable or a file.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use zeroize::Zeroizing;

use super::{Settings, invalid};
use crate::{Error, SecretString, decode_text, parse_duration};

pub(super) enum Source {
    Value(SecretString),
    /// Read for every login. `last` stands in while the file is missing or empty.
    File {
        path: PathBuf,
        removal: Removal,
        last: Option<SecretString>,
    },
}

/// What is deleted after a file has been read.
#[derive(Clone, Copy)]
pub(super) enum Removal {
    Nothing,
    File,
    LinkTarget,
}

impl Removal {
    /// Reads `remove_NAME_after_reading` and `remove_NAME_follows_symlinks`.
    pub(super) fn configure(
        settings: &mut Settings,
        name: &str,
        default: bool,
    ) -> Result<Self, Error> {
        let follows = settings.flag(&format!("remove_{name}_follows_symlinks"), false)?;
        Ok(match settings.flag(&format!("remove_{name}_after_reading"), default)? {
            false => Self::Nothing,
            true if follows => Self::LinkTarget,
            true => Self::File,
        })
    }

    /// Reads `NAME_read_period`. By default, a file that must be deleted is checked more often.
    pub(super) fn period(self, settings: &mut Settings, name: &str) -> Result<Duration, Error> {
        let name = format!("{name}_read_period");
        let default = if matches!(self, Self::Nothing) { "1m" } else { "500ms" };
        let period = parse_duration(settings.text(&name)?.as_deref().unwrap_or(default));
        let period = period.filter(|period| !period.is_zero());
        period.ok_or_else(|| settings.error(&name, "must be a positive duration, such as 30s"))
    }
}

impl Source {
    /// Reads one of the settings `NAME`, `NAME_env`, `NAME_file` and `agent_name`. The last is Vault
    /// Agent's name for the file, and the only one that `removal` applies to.
    pub(super) fn optional(
        settings: &mut Settings,
        name: &str,
        agent_name: &str,
        removal: Removal,
    ) -> Result<Option<Self>, Error> {
        let mut found = Vec::from_iter(settings.text(name)?.map(|text| Self::Value(text.into())));
        let env_name = format!("{name}_env");
        if let Some(variable) = settings.text(&env_name)? {
            // The name is not quoted: a stray `$` would have put the credential in its place.
            let value = std::env::var(variable).ok().filter(|value| !value.is_empty());
            let unset = || settings.error(&env_name, "names a variable that is not set");
            found.push(Self::Value(value.ok_or_else(unset)?.into()));
        }
        for (setting, removal) in
            [(&*format!("{name}_file"), Removal::Nothing), (agent_name, removal)]
        {
            found.extend(settings.text(setting)?.map(|path| Self::file(path, removal)));
        }
        if found.len() > 1 {
            return Err(settings.error(name, "is specified in more than one way"));
        }
        Ok(found.pop())
    }

    pub(super) fn required(
        settings: &mut Settings,
        name: &str,
        agent_name: &str,
        removal: Removal,
    ) -> Result<Self, Error> {
        Self::optional(settings, name, agent_name, removal)?.ok_or_else(|| {
            let others = format!("'{name}_env', '{name}_file' or '{agent_name}'");
            settings.error(name, &format!("must be specified, or one of {others}"))
        })
    }

    pub(super) fn file(path: impl Into<PathBuf>, removal: Removal) -> Self {
        Self::File { path: path.into(), removal, last: None }
    }

    /// Reads a file again, unless it is a pipe, which would block. Returns whether it has changed.
    pub(super) fn refresh(&mut self) -> bool {
        let Self::File { path, last: Some(last), .. } = self else { return false };
        let previous = Zeroizing::new(last.expose().to_owned());
        path.is_file() && self.read().is_ok_and(|value| value != previous.as_str())
    }

    pub(super) fn read(&mut self) -> Result<&str, Error> {
        let (path, removal, last) = match self {
            Self::Value(value) => return Ok(value.expose()),
            Self::File { path, removal, last } => (&*path, *removal, last),
        };
        match read_secret(path) {
            Ok(value) => {
                // As in Vault Agent, a file on a read-only volume does not prevent the login.
                let _ = match removal {
                    Removal::Nothing => Ok(()),
                    Removal::File => std::fs::remove_file(path),
                    Removal::LinkTarget => path.canonicalize().and_then(std::fs::remove_file),
                };
                Ok(last.insert(value).expose())
            }
            Err(error) => {
                let unreadable = || invalid(format!("cannot read {}: {error}", path.display()));
                last.as_ref().map(SecretString::expose).ok_or_else(unreadable)
            }
        }
    }
}

/// Reads a text file without its final line break.
pub(crate) fn read_secret(path: &Path) -> io::Result<SecretString> {
    let mut bytes = Zeroizing::new(Vec::new());
    if std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64
        > FILE_BYTES_MAX
    {
        return Err(io::Error::other("the file is larger than 1 MiB"));
    }
    let text = decode_text(&bytes).map(Zeroizing::new);
    match text.as_ref().map(|text| text.trim_end_matches(['\r', '\n'])) {
        None => Err(io::Error::other("the file is not UTF-8 or UTF-16 text")),
        Some("") => Err(io::Error::other("the file is empty")),
        Some(text) => Ok(text.to_owned().into()),
    }
}

const FILE_BYTES_MAX: u64 = 1 << 20;
