//! Leases on secrets. The module of a lease's engine translates its private data.
//!
//! ```text
//! sys/expire/id/<lease ID>   a lease; `<request path>/<random name>[.<namespace ID>]`
//! sys/expire/token/…         an index by token
//! ```
//!
//! A lease that has expired, or whose token has, is imported too: its credential still exists, and
//! the leader revokes it once the cluster is resumed.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_kernel::expiration::LeaseId;
use conclave_kernel::leases::import;
use conclave_kernel::tokens;
use prost::Message;

use crate::grants::{Lease, Mounts, Outcome, Outcomes};
use crate::{Error, Fields, Mount, Namespace, Result, View, lifetimes};

/// The fields of a batch token that affect its leases. The token is this message, encrypted like a
/// stored value.
#[derive(Message)]
#[prost(skip_debug)]
struct BatchToken {
    #[prost(string, tag = "3")]
    parent: String,
    #[prost(uint64, tag = "9")]
    created_seconds: u64,
    #[prost(uint64, tag = "10")]
    ttl_nanoseconds: u64,
}

/// The leases of secrets and of tokens.
pub(crate) fn records(namespace: &Namespace) -> View {
    namespace.source.mounted("sys/expire/id/", "sys/leases/")
}

/// The last segment of a lease ID without the namespace suffix. For a token, it is its salted ID.
pub(crate) fn name(id: &str) -> &str {
    id.rsplit('/').next().and_then(|name| name.split('.').next()).unwrap_or_default()
}

/// Imports a namespace's leases on secrets, after the tokens of all namespaces.
pub(crate) fn import(namespace: &Namespace, mounts: &Mounts<'_>, tokens: &Outcomes) -> Result {
    let source = records(namespace);
    for id in source.keys("") {
        if namespace.source.contains(&format!("sys/token/id/{}", name(id))) {
            source.discard(id, ORPHANED);
            continue;
        }
        source.one(id, |lease| {
            if lease.raw("secret").is_none() {
                return Err(Error::Discarded(ORPHANED));
            }
            let mount =
                mounts.find(namespace, id).ok_or_else(|| left_out("its mount is missing"))?;
            import_one(mount, id, lease, tokens)
        })?;
    }
    namespace.source.discard("sys/expire/token/", "index entries");
    Ok(())
}

fn import_one(mount: &Mount, id: &str, lease: &Fields, tokens: &Outcomes) -> Result {
    let namespace = &mount.namespace;
    lease.ignore(&["lease_id", "path", "data", "token_type", "login_role", "version"]);
    let id = LeaseId::named(namespace.id, id).ok_or_else(|| left_out("its ID is not valid"))?;
    let translate = mount.kind.lease.ok_or_else(|| left_out("its engine has no leases"))?;
    let secret = lease.object("secret")?;
    let mut new = read(mount, lease, &secret)?;
    let token = attach(&mut new, namespace, &lease.text("client_token")?, tokens);
    let internal = &secret.object("internal_data")?;
    internal.ignore_all();
    let (issued_ms, expires_ms) = (new.issued_ms, new.expires_ms);
    new.private =
        translate(mount, &Lease { record: lease, internal, issued_ms, expires_ms, token })?;
    if new.is_irrevocable {
        mount.source.note(
            "Vault failed to revoke this lease, and Conclave retries once it is resumed; watch \
             sys/leases/failing",
        );
    }
    let record = mount.record.clone();
    namespace.transact(move |_, tx, _| import::lease(tx, &id, &record, &new))
}

/// A lease without its owner and private data.
fn read(mount: &Mount, lease: &Fields, secret: &Fields) -> Result<import::Lease> {
    let (now_ms, mut new) = (mount.namespace.now_ms(), import::Lease::default());
    secret.ignore(&["LeaseID"]);
    new.issued_ms = lease.time_ms("issue_time")?.min(now_ms);
    new.expires_ms = lease.time_ms("expire_time")?;
    if new.expires_ms == 0 {
        return Err(left_out("it never expires"));
    }
    new.renewed_ms = lease.time_ms("last_renewal_time")?;
    new.renewable = secret.flag("renewable")?;
    let settings = &mount.namespace.kernel().settings;
    let or = |own_ms: u64, of_mount_ms: u64| if own_ms > 0 { own_ms } else { of_mount_ms };
    new.ttl_ms = or(secret.duration_ms("lease")?, mount.record.default_ttl_ms(settings));
    let max_ttl_ms = or(secret.duration_ms("max_ttl")?, mount.record.max_ttl_ms(settings));
    new.latest_ms = new.issued_ms.saturating_add(max_ttl_ms).max(new.expires_ms);
    if new.renewable {
        lifetimes::check(&mount.namespace, Some(&mount.record), "TTL", new.ttl_ms);
    }
    // The error is not copied, because it can quote a connection's credentials.
    new.is_irrevocable = lease.is_set("revokeErr");
    Ok(new)
}

/// Ties a lease to its token, or to the parent of its batch token. Returns the hash of its token if
/// that was imported.
fn attach(
    lease: &mut import::Lease,
    namespace: &Namespace,
    token: &str,
    outcomes: &Outcomes,
) -> Option<[u8; 32]> {
    let batch = decrypt_batch_token(namespace, token);
    if let Some(batch) = &batch {
        let end_ms = batch.created_seconds.saturating_mul(1000);
        let end_ms = end_ms.saturating_add(batch.ttl_nanoseconds / 1_000_000);
        lease.latest_ms = lease.latest_ms.min(end_ms).max(lease.expires_ms);
    }
    let owner = batch.as_ref().map_or(token, |batch| &batch.parent);
    let hash = tokens::hash(&namespace.kernel().barrier, owner)?;
    match outcomes.get(&hash)? {
        Outcome::Imported { .. } => lease.owner = Some(hash),
        Outcome::Ended => lease.expires_ms = lease.expires_ms.min(namespace.now_ms()),
        // Its client may still use the credential, so it lasts until it expires.
        Outcome::LeftOut => {}
    }
    lease.owner.filter(|_| batch.is_none())
}

fn decrypt_batch_token(namespace: &Namespace, token: &str) -> Option<BatchToken> {
    let encoded = token.strip_prefix("hvb.").or_else(|| token.strip_prefix("b."))?;
    let ciphertext = URL_SAFE_NO_PAD.decode(encoded.split('.').next()?).ok()?;
    BatchToken::decode(namespace.source.decrypt(&ciphertext).ok()?.as_slice()).ok()
}

fn left_out(cause: &str) -> Error {
    Error::manual(format!(
        "not imported, because {cause}; revoke the lease in Vault, or delete its credential by hand"
    ))
}

const ORPHANED: &str = "expiry records without a token";
