//! Where the core's own rows are, under the mount id of the core.
//!
//! Each namespace has these of its own:
//!
//! ```text
//! mounts                        the mount table
//! token-roles/<name>            a token role
//! policies/<name…>              an ACL policy; a name with slashes is as deep
//! policies-on-logins            some policy's paths depend on what auth methods tell at logins
//! authority                     rewritten by whatever can change the rights of a token that is there
//! removed-mounts/<id>           a disabled mount whose rows are being swept
//! password-policies/<name>      what generated passwords look like
//! identity/…                    entities, aliases and groups; see `identity/mod.rs`
//! oidc/…                        identity tokens and the provider, see `conclave-oidc`
//! namespace-secrets/<id>        what the keys of a namespace below this one derive from
//! ```
//!
//! These are the cluster's, and the same from every namespace:
//!
//! ```text
//! namespaces                    all of them
//! cluster-secrets/<name>        a secret of the cluster itself
//! tokens/<hash>       flat      a token, under the keyed hash of its text
//! accessors/<hash>    flat      which token an accessor stands for
//! token-tidy                    somebody wants ended tokens to be swept
//! rotation                      when the data key is replaced by itself
//! join-tokens/<id>    flat      a join token that was not used yet
//! lock-outs/<bucket>  flat      names whose logins failed lately, some of them locked out
//! quotas                        rate quotas, and how they are applied
//! versions                      which versions have led, and since when
//! rekey-backups/<kind>          PGP-encrypted shares of the last rekey that requested a backup
//! autopilot                     the autopilot configuration
//! cors                          which origins of web pages may call
//! audit-anchors/<name>  flat    where the chains of a node's audit devices were
//! spent-codes/<salt>  flat      an authorization code, or a login that waited, that was redeemed
//! audit                         devices enabled by API, and headers that may be logged
//! leases/<path…>/<name>         what is lent
//! lease-wheel/<a>/<b>/<c>/<…>   which leases end in a second, and which tokens that hold some
//! lease-holders/<token>         a token that holds leases, or holders are below it
//! lease-holders/<token>/<…>     what it holds, and those below it
//! lease-endings/<name>          many leases that are to end: of a path, a mount, a token
//! lease-outbox/<mount>/<name>   an ended lease whose engine has yet to take back what it lent
//! lease-tidy                    when somebody asked to try all of these again
//! jobs/<hash>                   a scheduled job of an engine; the wheel holds it too
//! lease-quotas                  how many leases there may be
//! ```
//!
//! Flat directories keep no revision: what comes and goes in them disturbs nobody.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_barrier::{MountId, NamespaceId, Owner, Path, Transaction};
use prost::Message;

use crate::{Error, errors};

/// Reads and decodes a record. The row becomes a condition of the commit.
pub fn read<T: Message + Default>(tx: &mut Transaction, row: &Path) -> Result<Option<T>, Error> {
    let Some(row) = tx.get(row).map_err(errors::from_barrier)? else { return Ok(None) };
    let corrupt =
        |error| Error::internal(format!("cannot decode {}: {error}", std::any::type_name::<T>()));
    T::decode(row.value).map(Some).map_err(corrupt)
}

/// Encodes and writes a record.
pub fn write(tx: &mut Transaction, row: &Path, record: &impl Message) -> Result<(), Error> {
    tx.put(row, record.encode_to_vec().into()).map_err(errors::from_barrier)
}

pub(crate) fn mounts() -> Path {
    path(&["mounts"], false)
}

pub(crate) fn cluster_secret(name: &str) -> Path {
    cluster(&["cluster-secrets", name], false)
}

/// A token's record.
pub fn token(hash: &[u8; 32]) -> Path {
    cluster(&["tokens", &encode(hash)], true)
}

/// The directory of tokens.
pub fn tokens() -> Path {
    cluster(&["tokens"], true)
}

/// The hash that a row below `tokens` is named by.
pub fn decode_hash(name: &str) -> Option<[u8; 32]> {
    URL_SAFE_NO_PAD.decode(name).ok()?.try_into().ok()
}

pub(crate) fn accessor(hash: &[u8; 32]) -> Path {
    cluster(&["accessors", &encode(hash)], true)
}

pub(crate) fn held_requests() -> Path {
    path(&["held-requests"], false)
}

/// A request that awaits approval.
pub fn held_request(accessor: &str) -> Path {
    path(&["held-requests", accessor], false)
}

/// All namespaces.
pub(crate) fn namespaces() -> Path {
    cluster(&["namespaces"], false)
}

/// In the parent of the namespace with this id.
pub fn namespace_secret(id: NamespaceId) -> Path {
    path(&["namespace-secrets", &hex::encode(id.0)], false)
}

pub(crate) fn token_role(name: &str) -> Path {
    path(&["token-roles", name], false)
}

/// The directory of token roles.
pub fn token_roles() -> Path {
    path(&["token-roles"], false)
}

pub(crate) fn token_tidy() -> Path {
    cluster(&["token-tidy"], false)
}

pub(crate) fn policy(name: &str) -> Path {
    let segments: Vec<_> = std::iter::once("policies").chain(name.split('/')).collect();
    path(&segments, false)
}

pub(crate) fn policies() -> Path {
    path(&["policies"], false)
}

pub(crate) fn policies_on_logins() -> Path {
    path(&["policies-on-logins"], false)
}

/// The row whose revision keys the ACL cache.
pub fn authority() -> Path {
    path(&["authority"], false)
}

/// The key rotation settings.
pub fn rotation() -> Path {
    cluster(&["rotation"], false)
}

pub(crate) fn removed_mount(id: &[u8; 16]) -> Path {
    path(&["removed-mounts", &hex::encode(id)], false)
}

pub(crate) fn removed_mounts() -> Path {
    path(&["removed-mounts"], false)
}

pub(crate) fn join_token(id: &[u8]) -> Path {
    cluster(&["join-tokens", &encode(id)], true)
}

/// Devices enabled by API, and headers that may be logged.
pub(crate) fn audit() -> Path {
    cluster(&["audit"], false)
}

/// Which versions have led.
pub fn versions() -> Path {
    cluster(&["versions"], false)
}

/// The autopilot configuration.
pub fn autopilot() -> Path {
    cluster(&["autopilot"], false)
}

/// The CORS rules.
pub fn cors() -> Path {
    cluster(&["cors"], false)
}

/// Where the chains of a node's audit devices were.
pub(crate) fn audit_anchors(node: &str) -> Path {
    audit_anchors_at(&encode(node.as_bytes()))
}

/// The same by what a row below them is named.
pub(crate) fn audit_anchors_at(name: &str) -> Path {
    cluster(&["audit-anchors", name], true)
}

pub(crate) fn audit_anchor_nodes() -> Path {
    cluster(&["audit-anchors"], true)
}

/// One of a fixed number of buckets.
pub(crate) fn lock_out(bucket: u16) -> Path {
    cluster(&["lock-outs", &format!("{bucket:04x}")], true)
}

pub(crate) fn lock_outs() -> Path {
    cluster(&["lock-outs"], true)
}

/// The encrypted shares of the last rekey.
pub fn rekey_backup(kind: &str) -> Path {
    cluster(&["rekey-backups", kind], false)
}

pub(crate) fn quotas() -> Path {
    cluster(&["quotas"], false)
}

pub(crate) fn password_policy(name: &str) -> Path {
    path(&["password-policies", name], false)
}

pub(crate) fn password_policies() -> Path {
    path(&["password-policies"], false)
}

/// A place of `identity/`.
pub fn identity(below: &[&str]) -> Path {
    path(&[&["identity"], below].concat(), false)
}

/// Of identity tokens and the provider.
pub fn oidc(segments: &[&str]) -> Path {
    path(&[&["oidc"], segments].concat(), false)
}

/// Remembers that the code with this salt was redeemed.
pub(crate) fn spent_code(salt: &[u8; 32]) -> Path {
    spent_code_at(&encode(salt))
}

/// The same by what a row below them is named.
pub(crate) fn spent_code_at(name: &str) -> Path {
    cluster(&["spent-codes", name], true)
}

/// The directory of redeemed codes.
pub fn spent_codes() -> Path {
    cluster(&["spent-codes"], true)
}

/// A lease, or the directory of those whose ids begin with `id`.
pub fn lease(id: &str) -> Path {
    let segments: Vec<_> = std::iter::once("leases").chain(id.split('/')).collect();
    cluster(&segments, false)
}

/// The directory of leases.
pub fn leases() -> Path {
    cluster(&["leases"], false)
}

/// A part of the wheel: all of it, then narrower ones.
pub(crate) fn lease_wheel(parts: &[&str]) -> Path {
    cluster(&[&["lease-wheel"], parts].concat(), false)
}

/// A token that holds leases. It is also the directory of what it holds.
pub(crate) fn lease_holder(token: &[u8; 32]) -> Path {
    cluster(&["lease-holders", &encode(token)], false)
}

/// What a token holds: a lease, or a token below it.
pub(crate) fn lease_held(token: &[u8; 32], name: &str) -> Path {
    cluster(&["lease-holders", &encode(token), name], false)
}

pub(crate) fn lease_ending(name: &str) -> Path {
    cluster(&["lease-endings", name], false)
}

pub(crate) fn lease_endings() -> Path {
    cluster(&["lease-endings"], false)
}

/// An ended lease of a mount, by the last segment of its id.
pub(crate) fn lease_outgoing(mount: &[u8; 16], name: &str) -> Path {
    cluster(&["lease-outbox", &hex::encode(mount), name], false)
}

/// All ended leases of a mount.
pub(crate) fn lease_outbox_of(mount: &[u8; 16]) -> Path {
    cluster(&["lease-outbox", &hex::encode(mount)], false)
}

pub(crate) fn lease_outbox() -> Path {
    cluster(&["lease-outbox"], false)
}

pub(crate) fn job(id: &[u8; 32]) -> Path {
    cluster(&["jobs", &encode(id)], false)
}

pub(crate) fn lease_tidy() -> Path {
    cluster(&["lease-tidy"], false)
}

pub(crate) fn lease_quotas() -> Path {
    cluster(&["lease-quotas"], false)
}

/// Everything of a mount of the namespace that the transaction is in.
pub fn of_mount(mount: MountId) -> Path {
    Path { owner: Owner::Namespace, mount, segments: Vec::new(), flat: false }
}

/// Every flat directory, since no walk over the others meets them.
pub fn flat_directories() -> [Path; 6] {
    let names = ["tokens", "accessors", "join-tokens", "lock-outs", "audit-anchors", "spent-codes"];
    names.map(|name| cluster(&[name], true))
}

/// Bytes as text for names and tokens.
pub fn encode(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

/// A row of the namespace that the transaction is in.
fn path(segments: &[&str], flat: bool) -> Path {
    Path { owner: Owner::Namespace, ..cluster(segments, flat) }
}

/// A row of the cluster.
fn cluster(segments: &[&str], flat: bool) -> Path {
    Path {
        owner: Owner::Cluster,
        mount: MountId::CORE,
        segments: segments.iter().map(|segment| (*segment).to_owned()).collect(),
        flat,
    }
}
