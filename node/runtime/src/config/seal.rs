//! The `seal` block.

use std::path::PathBuf;

use super::ConfigError;
use super::section::Section;

/// What opens the barrier.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Seal {
    /// Key shares, given by people.
    Shamir,
    /// A key in a file: the node opens by itself.
    StaticFile(PathBuf),
    /// A key in an environment variable: the node opens by itself.
    StaticEnv(String),
}

impl Seal {
    /// As `seal-status` names it.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Shamir => "shamir",
            Self::StaticFile(_) | Self::StaticEnv(_) => "static",
        }
    }

    /// As the seal crate takes it.
    #[must_use]
    pub fn to_provider(&self) -> conclave_seal::SealConfig {
        use conclave_seal::SealConfig;
        match self {
            Self::Shamir => SealConfig::Shamir,
            Self::StaticFile(file) => {
                SealConfig::Static { key_file: Some(file.clone()), key_env: None }
            }
            Self::StaticEnv(name) => {
                SealConfig::Static { key_file: None, key_env: Some(name.clone()) }
            }
        }
    }
}

pub(super) fn read(root: &mut Section, warnings: &mut Vec<String>) -> Result<Seal, ConfigError> {
    let mut seals = root.labelled("seal")?;
    let Some((label, mut section)) = seals.pop() else { return Ok(Seal::Shamir) };
    if !seals.is_empty() {
        return Err(section.unsupported("", "a node has one seal; keep one of them"));
    }
    let seal = match label.as_str() {
        "shamir" => Seal::Shamir,
        "static" => read_static_seal(&mut section)?,
        _ => {
            return Err(section.unsupported(
                "",
                "this version knows the seals \"shamir\" and \"static\"; use one of them",
            ));
        }
    };
    section.finish(warnings)?;
    Ok(seal)
}

fn read_static_seal(section: &mut Section) -> Result<Seal, ConfigError> {
    match (section.path("key_file")?, section.string("key_env")?) {
        (Some(file), None) => Ok(Seal::StaticFile(file)),
        (None, Some(variable)) => Ok(Seal::StaticEnv(variable)),
        (None, None) => Err(section.missing(
            "key_file",
            "the path of the key's file, or set `key_env` to the name of a variable",
        )),
        (Some(_), Some(_)) => {
            Err(section.unsupported("key_env", "`key_file` is set too; keep one of them"))
        }
    }
}
