//! The seals that setup offers, and their files.

use std::fs;

use anyhow::{Context, bail, ensure};
use conclave_runtime::config::{NodeConfig, Seal};
use conclave_runtime::system::{self, text};
use serde::{Deserialize, Serialize};

use crate::layout::Layout;

/// A seal, with everything that a node needs to use it.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SealChoice {
    /// The contents of a static key's file.
    KeyFile(Vec<u8>),
    Shares,
    /// The operator's own `seal` blocks.
    Blocks(String),
}

impl SealChoice {
    /// A new key, unless the directory has one: from an interrupted run, or to restore a backup.
    pub(crate) fn key_file(layout: &Layout) -> anyhow::Result<Self> {
        let existing = layout.read(KEY_FILE)?;
        if existing.is_some() {
            eprintln!("Using the existing {}.", layout.directory.join(KEY_FILE).display());
        }
        let make = || format!("{}\n", hex::encode(system::ports().random::<32>())).into_bytes();
        Ok(Self::KeyFile(existing.unwrap_or_else(make)))
    }

    pub(crate) fn blocks(file: &str) -> anyhow::Result<Self> {
        let bytes = fs::read(file).with_context(|| format!("cannot read {file}"))?;
        ensure!(Seal::load(&[file.into()])? != Seal::Shamir, "{file} has no `seal` block");
        Ok(Self::Blocks(text::decode(&bytes)))
    }

    /// The seal of a configured node.
    pub(crate) fn of(layout: &Layout, config: &NodeConfig) -> anyhow::Result<Self> {
        if let Some(blocks) = layout.read(BLOCKS_FILE)? {
            return Ok(Self::Blocks(text::decode(&blocks)));
        }
        match &config.seal {
            Seal::Shamir => Ok(Self::Shares),
            Seal::StaticFile(file) => fs::read(file)
                .map(Self::KeyFile)
                .with_context(|| format!("cannot read {}", file.display())),
            _ => bail!(
                "cannot pass this seal on to another node; name a static key with `key_file`, or \
                 move the `seal` blocks to {BLOCKS_FILE}"
            ),
        }
    }

    pub(crate) fn save(&self, layout: &Layout) -> anyhow::Result<()> {
        match self {
            Self::KeyFile(key) => layout.create(KEY_FILE, key),
            Self::Shares => Ok(()),
            Self::Blocks(blocks) => layout.create(BLOCKS_FILE, blocks.as_bytes()),
        }
    }

    /// Its part of the main configuration file.
    pub(crate) fn section(&self) -> &'static str {
        match self {
            Self::KeyFile(_) => {
                "# The server unseals itself with this key, so anyone who copies both the key and\n\
                 # the data can read every secret. Keep a copy of it apart from the backups.\n\
                 seal \"static\" {\n  key_file = \"seal.key\"\n}"
            }
            Self::Shares => {
                "# No key is stored. After every start, enter shares with `conclave operator unseal`.\n\
                 seal \"shamir\" {}"
            }
            Self::Blocks(_) => "# The seal is configured in seal.hcl.",
        }
    }
}

pub(crate) const BLOCKS_FILE: &str = "seal.hcl";
const KEY_FILE: &str = "seal.key";
