//! The `seal` blocks.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, anyhow};
use conclave_mount::Network;
use conclave_network::{AddressRule, Outbound};
use conclave_ports::Ports;
use conclave_seal::{AutoSeal, Backend, KeyService, KeyServiceConfig, KeySource, SealMode, Seals};
use serde_json::{Value, json};

use crate::section::Section;
use crate::source::Source;
use crate::{ConfigError, Location, Overrides, key_service};

/// The seal that protects the root key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Seal {
    /// Key shares that operators enter.
    Shamir,
    /// Auto-unseal with a key in a file.
    StaticFile(PathBuf),
    /// Auto-unseal with a key in an environment variable.
    StaticEnv(String),
    /// Auto-unseal with `current_key` and, during a rotation, `previous_key`.
    StaticKeys {
        /// The key that should wrap the root key.
        current: KeySource,
        /// The key that it replaces.
        previous: Option<KeySource>,
    },
    /// Key services, several seals, or a migration.
    Blocks(SealBlocks),
}

/// Automatic seals, and how they combine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SealBlocks {
    blocks: Vec<Block>,
    mode: SealMode,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Block {
    name: String,
    disabled: bool,
    key: Key,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Key {
    Static { current: KeySource, previous: Option<KeySource> },
    Service(KeyServiceConfig),
}

impl Block {
    fn kind(&self) -> &'static str {
        match &self.key {
            Key::Static { .. } => "static",
            Key::Service(config) => config.kind(),
        }
    }
}

/// Validates a `seal` block and creates its client, without contacting the service.
pub type KeyServiceFactory =
    fn(&KeyServiceConfig, Arc<dyn Network>, Ports) -> Result<Arc<dyn KeyService>, String>;

impl Seal {
    /// The seal type that `seal-status` reports. It is `shamir` whenever unsealing needs shares.
    #[must_use]
    pub fn name(&self) -> &'static str {
        let set = match self {
            Self::Shamir => return "shamir",
            Self::StaticFile(_) | Self::StaticEnv(_) | Self::StaticKeys { .. } => return "static",
            Self::Blocks(set) => set,
        };
        let mut enabled = set.blocks.iter().filter(|block| !block.disabled);
        match (set.mode, enabled.next(), enabled.next()) {
            (SealMode::AllAndShares, ..) | (_, None, _) => "shamir",
            (_, Some(only), None) => only.kind(),
            _ => "multiseal",
        }
    }

    /// Creates the seals without contacting a key service. `outbound_allow` does not apply to them,
    /// because their addresses come from the operator, not from a client.
    ///
    /// # Errors
    /// A block lacks a setting or has an invalid one.
    pub fn open(
        &self,
        key_services: Option<KeyServiceFactory>,
        ports: &Ports,
    ) -> anyhow::Result<Seals> {
        let SealBlocks { blocks, mode } = self.to_blocks();
        let mut seals = Vec::new();
        for Block { name, disabled, key } in blocks {
            let seal = |disabled, backend| AutoSeal { name: name.clone(), disabled, backend };
            match key {
                Key::Static { current, previous } => {
                    seals.push(seal(disabled, Backend::Static(current)));
                    seals.extend(previous.map(|key| seal(true, Backend::Static(key))));
                }
                Key::Service(config) => {
                    let create = key_services.context("this program has no key services")?;
                    let network = Arc::new(Outbound::new(ports.clone(), AddressRule::default()));
                    let service = create(&config, network, ports.clone())
                        .map_err(|reason| anyhow!("seal \"{name}\": {reason}"))?;
                    seals.push(seal(disabled, Backend::Service(config.kind(), service)));
                }
            }
        }
        Ok(Seals::new(seals, mode, ports.clone()))
    }

    /// Describes each enabled static seal whose key file is missing or holds no key. A pipe is not
    /// checked, because that would consume the key.
    #[must_use]
    pub fn key_file_problems(&self) -> Vec<String> {
        let enabled = self.to_blocks().blocks.into_iter().filter(|block| !block.disabled);
        let check = |block: Block| {
            let Key::Static { current: KeySource::File(file), .. } = block.key else { return None };
            if file.exists() && !file.is_file() && !file.is_dir() {
                return None;
            }
            let key = conclave_seal::static_recipient(&Self::StaticFile(file).to_provider());
            key.err().map(|error| error.to_string())
        };
        enabled.filter_map(check).collect()
    }

    pub(crate) fn sanitized(&self) -> Vec<Value> {
        let blocks = self.to_blocks().blocks;
        let automatic = blocks.iter().map(|one| (one.kind(), one.name.as_str(), one.disabled));
        let all = automatic.chain((self.name() == "shamir").then_some(("shamir", "shamir", false)));
        all.map(|(kind, name, off)| json!({"type": kind, "name": name, "disabled": off})).collect()
    }

    /// The files that hold static keys.
    pub(crate) fn key_files(&self) -> Vec<PathBuf> {
        let mut files = Vec::new();
        for block in self.to_blocks().blocks {
            let Key::Static { current, previous } = block.key else { continue };
            for source in previous.into_iter().chain([current]) {
                if let KeySource::File(file) = source {
                    files.push(file);
                }
            }
        }
        files
    }

    fn to_blocks(&self) -> SealBlocks {
        let (current, previous) = match self.clone() {
            Self::Blocks(set) => return set,
            Self::Shamir => return SealBlocks { blocks: Vec::new(), mode: SealMode::Any },
            Self::StaticFile(file) => (KeySource::File(file), None),
            Self::StaticEnv(name) => (KeySource::Env(name), None),
            Self::StaticKeys { current, previous } => (current, previous),
        };
        let (name, key) = ("static".to_owned(), Key::Static { current, previous });
        SealBlocks { blocks: vec![Block { name, disabled: false, key }], mode: SealMode::Any }
    }

    /// The keys of a single static seal. Any other seal has none; see [`Self::open`].
    #[must_use]
    pub fn to_provider(&self) -> conclave_seal::SealConfig {
        use conclave_seal::SealConfig;
        match self {
            Self::Shamir | Self::Blocks(_) => SealConfig::Shamir,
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

pub(crate) fn read(
    root: &mut Section,
    overrides: &Overrides,
    warnings: &mut Vec<String>,
) -> Result<Seal, ConfigError> {
    let mut sections = root.labelled("seal")?;
    let named = overrides.below("environment.").filter(|(key, ..)| *key == "seal_type").last();
    if let Some((_, label, variable)) = named.filter(|_| sections.is_empty()) {
        let start = Location::without_position(Source::new(variable, Path::new(""), true));
        sections.push((label.to_ascii_lowercase(), Section::empty(format!("seal.{label}"), start)));
    }
    if sections.len() > BLOCKS_MAX {
        return Err(root.invalid("seal", format!("at most {BLOCKS_MAX} blocks")));
    }
    let labels: Vec<_> = sections.iter().map(|(label, _)| label.clone()).collect();
    let (mut blocks, mut has_shamir) = (Vec::new(), false);
    for (label, mut section) in sections {
        let shared = labels.iter().filter(|other| **other == label).count() > 1;
        key_service::apply_variables(&label, &mut section, overrides, shared);
        let disabled = section.boolean("disabled")?.unwrap_or(false);
        let suffix = if disabled { "-disabled" } else { "" };
        let name = section.string("name")?.unwrap_or_else(|| format!("{label}{suffix}"));
        section.ignore("priority", Some("all seals are tried at once"), warnings);
        let key = match (label.as_str(), key_service::read(&label, &mut section, warnings)?) {
            (_, Some(config)) => Some(Key::Service(config)),
            ("static", _) => Some(read_static_seal(&mut section, shared, warnings)?),
            ("shamir", _) => None,
            _ => return Err(section.unsupported("", UNKNOWN_TYPE)),
        };
        has_shamir |= key.is_none() && !disabled;
        blocks.extend(key.map(|key| Block { name, disabled, key }));
        section.finish(warnings)?;
    }
    let enabled = blocks.iter().filter(|block| !block.disabled).count();
    let mode = read_mode(root, enabled + usize::from(has_shamir), has_shamir)?;
    Ok(match &blocks[..] {
        [] => Seal::Shamir,
        [Block { disabled: false, key: Key::Static { current, previous }, .. }] if !has_shamir => {
            match (current.clone(), previous.clone()) {
                (KeySource::File(file), None) => Seal::StaticFile(file),
                (KeySource::Env(name), None) => Seal::StaticEnv(name),
                (current, previous) => Seal::StaticKeys { current, previous },
            }
        }
        _ => Seal::Blocks(SealBlocks { blocks, mode }),
    })
}

fn read_mode(
    root: &mut Section,
    enabled: usize,
    has_shamir: bool,
) -> Result<SealMode, ConfigError> {
    let multiseal = root.boolean("enable_multiseal")?.unwrap_or(false);
    match root.keyword("seal_mode")?.as_deref() {
        None if enabled > 1 && !multiseal => Err(root.missing(
            "seal_mode",
            "\"any\" or \"all\" to use several seals, or set `disabled = true` in the old seal",
        )),
        None | Some("any") => Ok(SealMode::Any),
        Some("all") if has_shamir => Ok(SealMode::AllAndShares),
        Some("all") => Ok(SealMode::All),
        Some(_) => Err(root.invalid("seal_mode", "\"any\" or \"all\"")),
    }
}

/// Reads a static seal. If `shared`, there are several, so the environment variables are ignored:
/// they would give every seal the same key.
fn read_static_seal(
    section: &mut Section,
    shared: bool,
    warnings: &mut Vec<String>,
) -> Result<Key, ConfigError> {
    let from = |variable| std::env::var(variable).ok().filter(|_| !shared);
    // Keys are recognized by whether they decrypt the root key, so their ids are only labels.
    section.ignore("current_key_id", None, warnings);
    section.ignore("previous_key_id", None, warnings);
    let file = section.path("key_file")?.map(KeySource::File);
    let variable = section.string("key_env")?.map(KeySource::Env);
    let current = read_key(section, "current_key", from("BAO_STATIC_SEAL_CURRENT_KEY"))?;
    let previous = read_key(section, "previous_key", from("BAO_STATIC_SEAL_PREVIOUS_KEY"))?;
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
    Ok(Key::Static { current, previous })
}

/// Reads `file://PATH`, `env://NAME` or a literal key. The variable takes precedence, as in OpenBao.
fn read_key(
    section: &mut Section,
    key: &str,
    variable: Option<String>,
) -> Result<Option<KeySource>, ConfigError> {
    let configured = section.string(key)?.filter(|text| !text.is_empty());
    let text = variable.filter(|text| !text.is_empty()).or(configured);
    Ok(text.map(|text| {
        if let Some(path) = text.strip_prefix("file://") {
            KeySource::File(section.location(key).base().join(path))
        } else if let Some(name) = text.strip_prefix("env://") {
            KeySource::Env(name.to_owned())
        } else {
            KeySource::Literal(text.into())
        }
    }))
}

const BLOCKS_MAX: usize = 8;
const UNKNOWN_TYPE: &str =
    "the type must be shamir, static, awskms, azurekeyvault, gcpckms, pkcs11 or transit";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeConfig;

    fn parse(keys: &str) -> Result<Seal, ConfigError> {
        let text = format!(
            "listener \"tcp\" {{ address = \"127.0.0.1:8200\" }}\n\
             storage \"raft\" {{ path = \"data\" node_id = \"one\" }}\nseal \"static\" {{ {keys} }}"
        );
        NodeConfig::parse(&text, Path::new("/etc/conclave")).map(|config| config.seal)
    }

    #[test]
    fn openbao_static_seal_keys_are_parsed() {
        let file = parse(r#"current_key_id = "first" current_key = "file://seal.key""#);
        assert_eq!(file.unwrap(), Seal::StaticFile("/etc/conclave/seal.key".into()));
        let both = parse(r#"current_key = "env://NEW" previous_key = "c2VjcmV0""#).unwrap();
        let previous = Some(KeySource::Literal("c2VjcmV0".to_owned().into()));
        assert_eq!(both, Seal::StaticKeys { current: KeySource::Env("NEW".into()), previous });
        assert!(!format!("{both:?}").contains("c2VjcmV0"));
        assert!(parse(r#"current_key = "env://A" key_file = "b""#).is_err());
    }
}
