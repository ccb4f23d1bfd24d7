//! The `seal` block.

use std::path::PathBuf;

use conclave_seal::KeySource;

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
    /// `current_key`, and during a rotation `previous_key`: the node unseals itself.
    StaticKeys {
        /// The key that is to wrap the root key.
        current: KeySource,
        /// The key that it replaces.
        previous: Option<KeySource>,
    },
}

impl Seal {
    /// As `seal-status` names it.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Shamir => "shamir",
            Self::StaticFile(_) | Self::StaticEnv(_) | Self::StaticKeys { .. } => "static",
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
            Self::StaticKeys { current, previous } => {
                SealConfig::StaticKeys { current: current.clone(), previous: previous.clone() }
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
        "static" => read_static_seal(&mut section, warnings)?,
        _ => {
            return Err(section.unsupported("", "the type must be \"shamir\" or \"static\""));
        }
    };
    section.finish(warnings)?;
    Ok(seal)
}

fn read_static_seal(
    section: &mut Section,
    warnings: &mut Vec<String>,
) -> Result<Seal, ConfigError> {
    if section.boolean("disabled")? == Some(true) {
        return Err(section.unsupported("disabled", "seal migration is not available; remove it"));
    }
    // Keys are recognized by whether they decrypt the root key, so their ids are only labels.
    section.ignore("current_key_id", None, warnings);
    section.ignore("previous_key_id", None, warnings);
    let file = section.path("key_file")?.map(KeySource::File);
    let variable = section.string("key_env")?.map(KeySource::Env);
    let current = read_key(section, "current_key", "BAO_STATIC_SEAL_CURRENT_KEY")?;
    let previous = read_key(section, "previous_key", "BAO_STATIC_SEAL_PREVIOUS_KEY")?;
    let current = match (file, variable, current) {
        (Some(key), None, None) | (None, Some(key), None) | (None, None, Some(key)) => key,
        (None, None, None) => {
            return Err(section.missing("current_key", "`file://PATH`, `env://NAME` or the key"));
        }
        (Some(_), Some(_), _) => {
            return Err(section.unsupported("key_env", "`key_file` is set too; keep one of them"));
        }
        (_, _, Some(_)) => {
            let reason = "`key_file` or `key_env` is set too; keep one of them";
            return Err(section.unsupported("current_key", reason));
        }
    };
    Ok(match (current, previous) {
        (KeySource::File(file), None) => Seal::StaticFile(file),
        (KeySource::Env(name), None) => Seal::StaticEnv(name),
        (current, previous) => Seal::StaticKeys { current, previous },
    })
}

/// Reads `file://PATH`, `env://NAME` or a literal key. The variable takes precedence, as in OpenBao.
fn read_key(
    section: &mut Section,
    key: &str,
    variable: &str,
) -> Result<Option<KeySource>, ConfigError> {
    let configured = section.string(key)?.filter(|text| !text.is_empty());
    let text = std::env::var(variable).ok().filter(|text| !text.is_empty()).or(configured);
    Ok(text.map(|text| {
        if let Some(path) = text.strip_prefix("file://") {
            KeySource::File(section.place(key).base().join(path))
        } else if let Some(name) = text.strip_prefix("env://") {
            KeySource::Env(name.to_owned())
        } else {
            KeySource::Literal(text.into())
        }
    }))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::config::Config;

    fn parse(keys: &str) -> Result<Seal, ConfigError> {
        let text = format!(
            "listener \"tcp\" {{ address = \"127.0.0.1:8200\" }}\n\
             storage \"raft\" {{ path = \"data\" node_id = \"one\" }}\nseal \"static\" {{ {keys} }}"
        );
        Config::parse(&text, Path::new("/etc/conclave")).map(|config| config.seal)
    }

    #[test]
    fn the_keys_of_openbao_are_understood() {
        let file = parse(r#"current_key_id = "first" current_key = "file://seal.key""#);
        assert_eq!(file.unwrap(), Seal::StaticFile("/etc/conclave/seal.key".into()));
        let both = parse(r#"current_key = "env://NEW" previous_key = "c2VjcmV0""#).unwrap();
        let previous = Some(KeySource::Literal("c2VjcmV0".to_owned().into()));
        assert_eq!(both, Seal::StaticKeys { current: KeySource::Env("NEW".into()), previous });
        assert!(!format!("{both:?}").contains("c2VjcmV0"));
        assert!(parse(r#"current_key = "env://A" key_file = "b""#).is_err());
    }
}
