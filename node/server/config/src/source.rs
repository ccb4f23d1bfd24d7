//! Configuration files and locations in them.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use conclave_hcl::{Body, Position};

use crate::ConfigError;

/// One configuration file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Source {
    /// The name used in errors.
    name: String,
    /// The base of relative paths.
    base: PathBuf,
    /// Whether a misspelled or repeated key is an error. JSON is usually generated, often for
    /// several versions, so there it is a warning.
    strict: bool,
}

impl Source {
    pub(crate) fn new(name: &str, base: &Path, strict: bool) -> Arc<Self> {
        Arc::new(Self { name: name.to_owned(), base: base.to_owned(), strict })
    }

    /// Parses `text`, HCL 1 or JSON.
    pub(crate) fn parse(
        name: &str,
        text: &str,
        base: &Path,
    ) -> Result<(Arc<Self>, Body), ConfigError> {
        let is_json = text.trim_start_matches(['\u{feff}', ' ', '\t', '\r', '\n']).starts_with('{');
        let source = Self::new(name, base, !is_json);
        let body = conclave_hcl::parse(text).map_err(|error| ConfigError::Syntax {
            place: Location::new(&source, error.position),
            message: error.message,
        })?;
        Ok((source, body))
    }
}

/// A location in the configuration: `conclave.hcl:3:5`, or only the file.
#[derive(Clone, PartialEq, Eq)]
pub struct Location {
    source: Arc<Source>,
    position: Option<Position>,
}

impl Location {
    pub(crate) fn new(source: &Arc<Source>, position: Position) -> Self {
        Self { source: Arc::clone(source), position: Some(position) }
    }

    pub(crate) fn without_position(source: Arc<Source>) -> Self {
        Self { source, position: None }
    }

    pub(crate) fn source(&self) -> &Arc<Source> {
        &self.source
    }

    /// The base of relative paths.
    pub(crate) fn base(&self) -> &Path {
        &self.source.base
    }

    /// Whether misspelled and repeated keys in this file are errors.
    pub(crate) fn is_strict(&self) -> bool {
        self.source.strict
    }

    /// Whether both are in the same file.
    pub(crate) fn is_in_same_file(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.source, &other.source)
    }

    /// Line and column.
    pub(crate) fn position(&self) -> Option<Position> {
        self.position
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.position {
            Some(position) => write!(f, "{}:{position}", self.source.name),
            None => f.write_str(&self.source.name),
        }
    }
}

impl fmt::Debug for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Expands each directory to its sorted `*.hcl` and `*.json` files.
pub(crate) fn files_of(paths: &[PathBuf]) -> Result<Vec<PathBuf>, ConfigError> {
    let mut files = Vec::new();
    for path in paths {
        if path.is_dir() {
            files.extend(files_in(path)?);
        } else {
            files.push(path.clone());
        }
        // Container entry points add a directory, which may contain a file that is also listed.
        let mut seen = BTreeSet::new();
        files.retain(|file| seen.insert(file.canonicalize().unwrap_or_else(|_| file.clone())));
        if files.len() > FILES_MAX {
            return Err(ConfigError::Files {
                path: path.clone(),
                reason: "a configuration can have at most 64 files",
            });
        }
    }
    match paths.first().filter(|_| files.is_empty()) {
        Some(path) => Err(ConfigError::Files {
            path: path.clone(),
            reason: "the directory contains no .hcl or .json file",
        }),
        None => Ok(files),
    }
}

/// Lists a directory's configuration files, skipping editors' temporary files.
fn files_in(directory: &Path) -> Result<Vec<PathBuf>, ConfigError> {
    let unreadable = |source| ConfigError::Read { path: directory.to_owned(), source };
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let known = path.extension().is_some_and(|end| end == "hcl" || end == "json");
        if known && !name.starts_with(['.', '#']) && !path.is_dir() {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

const FILES_MAX: usize = 64;
