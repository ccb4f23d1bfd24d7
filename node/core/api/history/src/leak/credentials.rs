//! Checks and revokes each kind of credential.

use std::collections::BTreeSet;

use conclave_barrier::{CommitOutcome, Transaction};
use conclave_kernel::expiration::LeaseId;
use conclave_kernel::tokens::{self, TokenRecord};
use conclave_kernel::transaction::ATTEMPTS_MAX;
use conclave_kernel::{Error, ErrorCode, errors, leases};
use serde::Serialize;
use serde_json::json;

use super::scope::{Scope, field};
use crate::record::{Credential, Kind, digest};

/// A compromised credential.
pub(super) struct Found {
    pub(super) record: Credential,
    /// Whether it is the subject of the report.
    pub(super) is_leaked: bool,
    pub(super) status: Status,
    /// Why its revocation failed.
    pub(super) error: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Status {
    Active,
    /// Its lease has ended, but the external system has not confirmed the revocation.
    Revoking,
    Irrevocable,
    /// Revoked, expired or used up.
    Ended,
}

/// Looks up whether a credential is still valid, and whether it can be revoked. `compromised` has
/// the digests of the tokens that the revocation covers.
pub(super) async fn status(
    scope: &Scope<'_>,
    record: &Credential,
    compromised: &BTreeSet<Vec<u8>>,
) -> Result<Status, Error> {
    let (tx, now_ms) = (&mut scope.begin()?, scope.wall.cluster_ms);
    let is_active = match (record.kind(), &scope.issuer(tx, &record.origin)?) {
        (Kind::Token, _) => {
            match tokens::find_by_accessor(&scope.kernel.barrier, tx, &record.id)? {
                Some((_, token)) => tokens::is_valid(tx, &token, now_ms)?,
                None => false,
            }
        }
        (Kind::BatchToken, _) => return batch_status(scope, tx, record, compromised),
        (Kind::Lease, _) => return lease_status(scope, tx, &record.id),
        (Kind::SecretId, None) => false,
        (Kind::SecretId, Some(mount)) => {
            let (role, body) = (&record.origin.path, json!({"secret_id_accessor": record.id}));
            let lookup = format!("{role}/secret-id-accessor/lookup");
            scope.call(tx, mount, role, None).await?.is_some()
                && scope.call(tx, mount, &lookup, Some(body)).await?.is_some()
        }
        (Kind::Certificate, _) if record.expires_ms < scope.kernel.wall_ms() => false,
        (Kind::Certificate, Some(mount)) => {
            let stored = scope.call(tx, mount, &format!("cert/{}", record.id), None).await?;
            field(stored, "revocation_time").as_u64().unwrap_or(0) == 0
        }
        (Kind::Certificate, None) | (Kind::SshCertificate, _) => return Ok(Status::Irrevocable),
    };
    Ok(if is_active { Status::Active } else { Status::Ended })
}

fn batch_status(
    scope: &Scope<'_>,
    tx: &mut Transaction,
    record: &Credential,
    compromised: &BTreeSet<Vec<u8>>,
) -> Result<Status, Error> {
    if tokens::is_batch_revoked(tx, &record.digest)?
        || !tokens::is_valid(tx, &batch_token(record), scope.wall.cluster_ms)?
    {
        return Ok(Status::Ended);
    }
    Ok(match record.parent.first_chunk() {
        Some(parent) if compromised.contains(&digest(parent)) => Status::Active,
        _ if can_revoke_batch_tokens(scope) => Status::Active,
        _ => Status::Irrevocable,
    })
}

/// Rebuilds a batch token's record, with only the fields that decide its validity.
fn batch_token(record: &Credential) -> TokenRecord {
    TokenRecord {
        kind: tokens::Kind::Batch as i32,
        parent: record.parent.clone(),
        created_ms: record.created_ms,
        expires_ms: record.expires_ms,
        ..TokenRecord::default()
    }
}

fn can_revoke_batch_tokens(scope: &Scope<'_>) -> bool {
    scope.kernel.operator.feature_level() >= tokens::BATCH_REVOCATION_LEVEL
}

fn lease_status(scope: &Scope<'_>, tx: &mut Transaction, id: &str) -> Result<Status, Error> {
    let Some(id) = LeaseId::named(scope.namespace, id) else { return Ok(Status::Ended) };
    if leases::load(tx, &id)?.is_some() {
        return Ok(Status::Active);
    }
    let is_queued =
        leases::load_ended(scope.kernel, tx, &id)?.is_some_and(|it| it.is_outstanding());
    Ok(if is_queued { Status::Revoking } else { Status::Ended })
}

/// Revokes the credentials in one log entry.
pub(super) async fn revoke(scope: &Scope<'_>, batch: &[&Found]) -> Result<(), Error> {
    for _ in 0..ATTEMPTS_MAX {
        let mut tx = scope.begin()?;
        // The commit fails if a mount is disabled meanwhile.
        scope.kernel.mounts.at(&mut tx)?;
        for found in batch {
            revoke_one(scope, &mut tx, &found.record).await?;
        }
        if let CommitOutcome::Applied { .. } =
            tx.commit(None).await.map_err(errors::from_barrier)?
        {
            return Ok(());
        }
    }
    Err(Error::new(ErrorCode::Busy, "it kept changing during its revocation; try again"))
}

async fn revoke_one(
    scope: &Scope<'_>,
    tx: &mut Transaction,
    record: &Credential,
) -> Result<(), Error> {
    let (barrier, Credential { id, origin, certificate, .. }) = (&scope.kernel.barrier, record);
    match (record.kind(), &scope.issuer(tx, origin)?) {
        (Kind::Token, _) => {
            if let Some((hash, token)) = tokens::find_by_accessor(barrier, tx, id)? {
                tokens::delete(barrier, tx, &hash, &token)?;
            }
        }
        (Kind::BatchToken, _) if can_revoke_batch_tokens(scope) => {
            let token = batch_token(record);
            // One that has ended with its parent needs no tombstone, which a full disk would refuse.
            if tokens::is_valid(tx, &token, scope.wall.cluster_ms)? {
                tokens::revoke_batch(tx, &record.digest, &token)?;
            }
        }
        (Kind::Lease, _) => {
            if let Some(id) = LeaseId::named(scope.namespace, id)
                && let Some(lease) = leases::load(tx, &id)?
            {
                leases::end_at(tx, &id, lease, false, scope.wall.cluster_ms)?;
            }
        }
        (Kind::SecretId, Some(mount)) => {
            let path = format!("{}/secret-id-accessor/destroy", origin.path);
            scope.call(tx, mount, &path, Some(json!({"secret_id_accessor": id}))).await?;
        }
        (Kind::Certificate, Some(mount)) => {
            let body = match certificate.is_empty() {
                true => json!({"serial_number": id}),
                false => json!({"certificate": certificate}),
            };
            scope.call(tx, mount, "revoke", Some(body)).await?;
        }
        _ => {}
    }
    Ok(())
}
