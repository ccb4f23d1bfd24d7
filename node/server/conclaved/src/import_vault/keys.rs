//! The new cluster's key shares and root token, with the options of `conclave operator init`.

use std::fs::File;
use std::io::Read;

use anyhow::{Context, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_pgp::PgpKey;
use conclave_runtime::config::Seal;
use conclave_runtime::node::offline::InitResponse;
use conclave_runtime::system;
use zeroize::Zeroizing;

type Share = Zeroizing<Vec<u8>>;

#[derive(clap::Args)]
pub(super) struct KeyOptions {
    /// Number of new unseal shares, or of recovery shares with auto-unseal [default: as in Vault]
    #[arg(short = 'n', long, value_name = "NUMBER", visible_alias = "recovery-shares")]
    key_shares: Option<u8>,
    /// Number of those shares that are required [default: as in Vault]
    #[arg(short = 't', long, value_name = "NUMBER", visible_alias = "recovery-threshold")]
    key_threshold: Option<u8>,
    /// Comma-separated files with PGP public keys that encrypt the shares, one per share
    #[arg(long, value_name = "FILES", value_delimiter = ',', visible_alias = "recovery-pgp-keys")]
    pgp_keys: Vec<String>,
    /// File with a PGP public key that encrypts the root token, and the shares of namespaces
    #[arg(long, value_name = "FILE")]
    root_token_pgp_key: Option<String>,
}

/// The options, with their PGP keys read.
pub(super) struct KeyPlan {
    shares: Option<u8>,
    threshold: Option<u8>,
    share_keys: Vec<PgpKey>,
    root_token_key: Option<PgpKey>,
    is_automatic: bool,
}

/// What is printed once.
pub(super) struct Keys {
    /// Whether the shares are recovery shares.
    pub(super) is_automatic: bool,
    pub(super) shares: Vec<Share>,
    pub(super) threshold: u8,
    pub(super) root_token: Zeroizing<String>,
    /// By the path of each namespace that has a seal of its own.
    pub(super) namespace_shares: Vec<(String, Vec<Share>)>,
    pub(super) has_pgp: bool,
}

impl KeyOptions {
    pub(super) fn plan(&self, seal: &Seal) -> anyhow::Result<KeyPlan> {
        Ok(KeyPlan {
            shares: self.key_shares,
            threshold: self.key_threshold,
            share_keys: self
                .pgp_keys
                .iter()
                .map(|path| read_key(path))
                .collect::<Result<_, _>>()?,
            root_token_key: self.root_token_pgp_key.as_deref().map(read_key).transpose()?,
            is_automatic: seal.name() != "shamir",
        })
    }
}

impl KeyPlan {
    /// The number of shares and the threshold. `vault` has those of the snapshot.
    pub(super) fn split(&self, vault: Option<(u8, u8)>) -> anyhow::Result<(u8, u8)> {
        let vault = vault.filter(|(shares, _)| *shares > 0 || self.is_automatic);
        let (vault_shares, vault_threshold) = vault.unwrap_or((5, 3));
        let shares = self.shares.unwrap_or(vault_shares);
        // Several shares need a threshold of at least two.
        let threshold = self.threshold.unwrap_or(vault_threshold.max(2).min(shares));
        let keys = self.share_keys.len();
        ensure!(
            keys == 0 || keys == usize::from(shares),
            "there are {keys} PGP keys for {shares} shares; set --key-shares"
        );
        Ok((shares, threshold))
    }

    pub(super) fn encrypt(
        &self,
        InitResponse { keys, mut root_token }: InitResponse,
        threshold: u8,
        namespace_shares: &[(String, Vec<Share>)],
    ) -> anyhow::Result<Keys> {
        let mut namespace_shares = namespace_shares.to_vec();
        if let Some(key) = &self.root_token_key {
            root_token = STANDARD.encode(key.encrypt(root_token.as_bytes())?).into();
            for share in namespace_shares.iter_mut().flat_map(|(_, shares)| shares) {
                *share = key.encrypt(hex::encode(&share).as_bytes())?.into();
            }
        }
        Ok(Keys {
            is_automatic: self.is_automatic,
            shares: PgpKey::encrypt_shares(&self.share_keys, keys)?,
            threshold,
            root_token,
            namespace_shares,
            has_pgp: self.root_token_key.is_some() || !self.share_keys.is_empty(),
        })
    }
}

/// Reads an armored, base64 or binary public key.
fn read_key(path: &str) -> anyhow::Result<PgpKey> {
    let (path, mut bytes) = (path.trim().trim_start_matches('@'), Vec::new());
    let read = File::open(path).and_then(|file| file.take(KEY_BYTES_MAX).read_to_end(&mut bytes));
    read.with_context(|| format!("cannot read the PGP key {path:?}"))?;
    let text = system::text::decode(&bytes);
    let key = match text.contains("-----BEGIN PGP") {
        true => text,
        false if text.is_ascii() => text.split_whitespace().collect(),
        false => STANDARD.encode(bytes),
    };
    Ok(PgpKey::parse(path, &key, system::ports().clock.wall_ms())?)
}

const KEY_BYTES_MAX: u64 = 4 << 20;
