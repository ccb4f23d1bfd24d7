//! Limits the size of a log. Full files get ascending numbers, so one rename rotates the log, and
//! a shell lists the files in the order of their chain.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use super::DeviceConfigError;

#[derive(Clone, Copy)]
pub(super) struct Rotation {
    /// The size at which a file is full.
    pub(super) bytes: u64,
    /// How many full files are kept; `None` keeps all.
    pub(super) files_max: Option<u64>,
    /// How long records should be kept.
    pub(super) age_min: Option<Duration>,
}

impl Rotation {
    /// Reads a file device's options.
    pub(super) fn of(
        options: &BTreeMap<String, String>,
    ) -> Result<Option<Self>, DeviceConfigError> {
        let invalid = |key, expected| DeviceConfigError { key, expected };
        let number = |key: &'static str, least: u64| {
            let Some(text) = options.get(key) else { return Ok(None) };
            let number = text.parse::<u64>().ok().filter(|number| *number >= least).map(Some);
            number.ok_or_else(|| invalid(key, format!("set it to a number of at least {least}")))
        };
        let age_min = options.get(AGE_MIN).map(|text| {
            let age = conclave_duration::parse(text).filter(|age| age.as_secs() > 0);
            age.ok_or_else(|| invalid(AGE_MIN, "set it to a duration of at least 1s".into()))
        });
        let age_min = age_min.transpose()?;
        match (number(BYTES, 4096)?, number(FILES_MAX, 1)?) {
            (None, Some(_)) => {
                Err(invalid(FILES_MAX, format!("set it to a number only together with `{BYTES}`")))
            }
            (_, None) if age_min.is_some() => Err(invalid(
                AGE_MIN,
                format!("set it to a duration only together with `{FILES_MAX}`"),
            )),
            (bytes, files_max) => Ok(bytes.map(|bytes| Self { bytes, files_max, age_min })),
        }
    }

    /// Gives the log the next number, and deletes the oldest files. It calls `deleting` with each
    /// of them first.
    pub(super) fn archive(self, log: &Path, deleting: impl Fn(&Path)) -> io::Result<()> {
        let mut older = full_files(log)?;
        let number = older.last_key_value().map_or(1, |(last, _)| last + 1);
        fs::rename(log, numbered(log, number))?;
        while self.files_max.is_some_and(|max| older.len() as u64 >= max)
            && let Some((_, oldest)) = older.pop_first()
        {
            deleting(&oldest);
            fs::remove_file(oldest)?;
        }
        Ok(())
    }
}

/// The log's earlier files, by number.
pub(super) fn full_files(log: &Path) -> io::Result<BTreeMap<u64, PathBuf>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(log.with_file_name("."))? {
        let path = log.with_file_name(entry?.file_name());
        let number = path.extension().and_then(|it| it.to_str()?.strip_prefix('r')?.parse().ok());
        let number = number.filter(|number| *number < u64::MAX && numbered(log, *number) == path);
        files.extend(number.map(|number| (number, path)));
    }
    Ok(files)
}

/// The letter distinguishes these files from copies that an operator has named by date.
fn numbered(log: &Path, number: u64) -> PathBuf {
    let mut name = log.as_os_str().to_owned();
    name.push(format!(".r{number:08}"));
    name.into()
}

pub(super) const BYTES: &str = "rotate_bytes";
pub(super) const FILES_MAX: &str = "rotate_max_files";
pub(super) const AGE_MIN: &str = "rotate_min_age";
