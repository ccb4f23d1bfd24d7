//! Counts the credentials that outlive the revocation of their source.

use std::collections::BTreeSet;

use conclave_barrier::Transaction;
use conclave_kernel::{Error, Kernel};

use crate::origins::{self, Origin};
use crate::record::{Kind, digest};

/// A credential with which others are obtained.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub enum Source<'a> {
    /// A token, by its hash.
    Token(&'a [u8; 32]),
    /// A secret ID, by its accessor.
    SecretId(&'a str),
}

/// Counts the credentials that `source`, a token or secret ID, and its child tokens obtained in the
/// transaction's namespace after `since_ms`. It omits child tokens and leases, because they are
/// revoked with their parent.
///
/// # Errors
/// As a read.
pub async fn count_obtained(
    kernel: &Kernel,
    tx: &mut Transaction,
    source: Source<'_>,
    since_ms: u64,
) -> Result<usize, Error> {
    let mut open = vec![match source {
        Source::Token(hash) => digest(hash),
        Source::SecretId(accessor) => accessor.into(),
    }];
    let (mut seen, mut count) = (BTreeSet::new(), 0);
    while let Some(key) = open.pop() {
        origins::visit(tx, &origins::name(kernel, &key), |Origin { credential, namespace }| {
            let is_child = !credential.is_orphan && credential.presented.is_none();
            match credential.kind() {
                _ if !namespace.is_empty() || !seen.insert(credential.key().to_vec()) => {}
                Kind::Token | Kind::BatchToken if is_child => open.push(credential.digest),
                kind => {
                    count += usize::from(kind != Kind::Lease && credential.latest_ms() > since_ms)
                }
            }
            Ok(())
        })
        .await?;
    }
    Ok(count)
}
