//! The storage layout of the core, below its own mount ID.
//!
//! Per namespace:
//!
//! ```text
//! mounts                        the mount table
//! mount-extras                  further mount settings; see `conclave-sys-api`
//! token-roles/<name>            a token role
//! source-changes/<a>/<b>        what tokens have outlived of a user or role; see the kernel
//! policies/<name…>              an ACL policy; slashes in a name form directories
//! policies-on-logins            set once a policy template uses alias metadata
//! authority                     rewritten by every change to the rights of existing tokens
//! removed-mounts/<id>           a disabled mount whose rows are being swept
//! retained-mounts/<id>          a disabled mount that is in the trash
//! closed-mounts/<id>            a restored auth mount that refuses logins
//! closed-objects/<path…>        an imported object that awaits repair; see the kernel's `closed_object`
//! trash/…                       what was deleted and can be restored; see the kernel's `trash`
//! policy-history/…              earlier versions of policies; see `conclave-sys-api`
//! password-policies/<name>      a password policy
//! managed-keys/<name>           a key on an HSM or in a key service; see `conclave-sys-api`
//! problem-dismissals            the problems that are hidden for a time; see `conclave-problems`
//! identity/…                    entities, aliases and groups; see `conclave-identity`
//! oidc/…                        identity tokens and the provider, see `conclave-oidc`
//! import/…                      what an import from Vault created; see `conclave-sys-api`
//! namespace-secrets/<id>        the secret from which a child namespace's keys derive
//! ```
//!
//! Cluster-wide:
//!
//! ```text
//! namespaces                    the head of the namespace table
//! namespace-shards/<number>     its records
//! retained-namespaces/<id>      marks a deleted namespace that is in the trash
//! restored-namespaces/<id>      when a namespace last left the trash; older tokens are invalid
//! closed-logins/<id>            a restored namespace that refuses logins
//! discarded-periods             what restores of backups undid; batch tokens from then are invalid
//! cluster-secrets/<name>        a secret of the cluster itself
//! tokens/<hash>       flat      a token, under the keyed hash of its text
//! accessors/<hash>    flat      the hash of an accessor's token
//! token-periods/<hash>  flat    when an entity had tokens that are now deleted
//! token-tidy                    a requested token sweep
//! rotation                      the automatic key rotation settings
//! join-tokens/<id>    flat      a join token that was not used yet
//! lock-outs/<bucket>  flat      failed login counts and lockouts
//! quotas                        rate quotas, and how they are applied
//! quota-options                 further settings of rate quotas
//! quota-changes                 when an operator last wrote or deleted each quota
//! versions                      the version history
//! rekey-backups/<kind>          PGP-encrypted shares of the last rekey that requested a backup
//! autopilot                     the autopilot configuration
//! sync/config                   the settings of secrets sync; see `conclave-sync-state`
//! sync/changes                  rewritten by every change to what is synced
//! sync/namespaces/<id>          the same for one namespace
//! plugins/<type>/<name>         the registered versions of an external plugin
//! cors                          the CORS configuration
//! ui-headers                    the web console's response headers
//! audit-anchors/<name>  flat    the committed heads of a node's audit logs
//! spent-codes/<salt>  flat      a redeemed authorization code or MFA request
//! audit                         devices enabled by API, and headers that may be logged
//! leases/<path…>/<name>         a lease
//! lease-wheel/<a>/<b>/<c>/<…>   the expiry index
//! lease-holders/<token>         a token with leases, or an ancestor of one
//! lease-holders/<token>/<…>     its leases and indexed children
//! lease-endings/<name>          a queued revocation by prefix, mount or token
//! lease-outbox/<mount>/<name>   an ended lease that awaits revocation by its engine
//! lease-tidy                    the last request to retry failed revocations
//! jobs/<hash>                   a scheduled job of an engine, also in the expiry index
//! outside-calls/<name>          a call to a plugin that is running, or whose outcome is unknown
//! lease-quotas                  lease count quotas
//! lease-quota-guards/<hash>     rewritten by each new lease of a nearly full quota
//! quota-tokens/<set>/<token>    a token that a lease count quota counts
//! quota-tokens/index/<token>    the name of that token's set
//! ```
//!
//! Flat directories have no revision, so insertions and deletions in them do not conflict.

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

/// The mount table.
pub fn mounts() -> Path {
    path(&["mounts"], false)
}

/// The mount settings that are not in the mount table.
pub fn mount_extras() -> Path {
    path(&["mount-extras"], false)
}

/// A secret of the cluster itself.
pub fn cluster_secret(name: &str) -> Path {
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

/// Decodes the name of a row below `tokens`.
pub fn decode_hash(name: &str) -> Option<[u8; 32]> {
    URL_SAFE_NO_PAD.decode(name).ok()?.try_into().ok()
}

/// The hash of an accessor's token.
pub fn accessor(hash: &[u8; 32]) -> Path {
    cluster(&["accessors", &encode(hash)], true)
}

/// The directory of requests that await approval.
pub fn held_requests() -> Path {
    path(&["held-requests"], false)
}

/// A request that awaits approval.
pub fn held_request(accessor: &str) -> Path {
    path(&["held-requests", accessor], false)
}

/// The head of the namespace table.
pub fn namespaces() -> Path {
    cluster(&["namespaces"], false)
}

/// One shard of the namespace table.
pub fn namespace_shard(shard: u8) -> Path {
    cluster(&["namespace-shards", &format!("{shard:02x}")], false)
}

/// The directory of the secrets of a namespace's children.
pub fn namespace_secrets() -> Path {
    path(&["namespace-secrets"], false)
}

/// A namespace's secret, stored in its parent.
pub fn namespace_secret(id: NamespaceId) -> Path {
    path(&["namespace-secrets", &hex::encode(id.0)], false)
}

/// A token role.
pub fn token_role(name: &str) -> Path {
    path(&["token-roles", name], false)
}

/// What tokens have outlived of a user or role.
pub fn source_changes(below: &[&str]) -> Path {
    path(&[&["source-changes"], below].concat(), false)
}

/// The directory of token roles.
pub fn token_roles() -> Path {
    path(&["token-roles"], false)
}

/// A requested token sweep.
pub fn token_tidy() -> Path {
    cluster(&["token-tidy"], false)
}

/// An ACL policy.
pub fn policy(name: &str) -> Path {
    let segments: Vec<_> = std::iter::once("policies").chain(name.split('/')).collect();
    path(&segments, false)
}

/// The directory of ACL policies.
pub fn policies() -> Path {
    path(&["policies"], false)
}

/// The row that exists once a policy template uses alias metadata.
pub fn policies_on_logins() -> Path {
    path(&["policies-on-logins"], false)
}

/// The row that every change to policies or identities rewrites. Its revision keys the ACL cache.
pub fn authority() -> Path {
    path(&["authority"], false)
}

/// The key rotation settings.
pub fn rotation() -> Path {
    cluster(&["rotation"], false)
}

/// A disabled mount whose rows are being swept.
pub fn removed_mount(id: &[u8; 16]) -> Path {
    path(&["removed-mounts", &hex::encode(id)], false)
}

/// The directory of disabled mounts.
pub fn removed_mounts() -> Path {
    path(&["removed-mounts"], false)
}

/// A disabled mount that is in the trash.
pub fn retained_mount(id: &[u8]) -> Path {
    path(&["retained-mounts", &hex::encode(id)], false)
}

/// The directory of the mounts in the trash.
pub fn retained_mounts() -> Path {
    path(&["retained-mounts"], false)
}

/// The row that exists while a deleted namespace is in the trash.
pub fn retained_namespace(id: &[u8]) -> Path {
    cluster(&["retained-namespaces", &hex::encode(id)], false)
}

/// The time at which a namespace was last restored from the trash.
pub fn restored_namespace(id: &[u8]) -> Path {
    cluster(&["restored-namespaces", &hex::encode(id)], false)
}

/// The periods whose writes were discarded by restoring a backup.
pub fn discarded_periods() -> Path {
    cluster(&["discarded-periods"], false)
}

/// The row that exists while a restored namespace refuses logins.
pub fn closed_namespace(id: &[u8]) -> Path {
    cluster(&["closed-logins", &hex::encode(id)], false)
}

/// The row that exists while a restored auth mount refuses logins.
pub fn closed_mount(id: &[u8]) -> Path {
    path(&["closed-mounts", &hex::encode(id)], false)
}

/// A slash-separated path below `trash/`.
pub fn trash(below: &str) -> Path {
    let segments: Vec<_> = std::iter::once("trash").chain(below.split('/')).collect();
    path(&segments, false)
}

/// A slash-separated path below `policy-history/`.
pub fn policy_history(below: &str) -> Path {
    let segments: Vec<_> = std::iter::once("policy-history").chain(below.split('/')).collect();
    path(&segments, false)
}

/// A join token that was not used yet.
pub fn join_token(id: &[u8]) -> Path {
    cluster(&["join-tokens", &encode(id)], true)
}

/// The audit devices and the headers that they may log.
pub fn audit() -> Path {
    cluster(&["audit"], false)
}

/// The version history.
pub fn versions() -> Path {
    cluster(&["versions"], false)
}

/// The autopilot configuration.
pub fn autopilot() -> Path {
    cluster(&["autopilot"], false)
}

/// A path below `plugins/`.
pub fn plugins(below: &[&str]) -> Path {
    cluster(&[&["plugins"], below].concat(), false)
}

/// A path below `sync/`.
pub fn sync(below: &[&str]) -> Path {
    cluster(&[&["sync"], below].concat(), false)
}

/// The web console's response headers.
pub fn ui_headers() -> Path {
    cluster(&["ui-headers"], false)
}

/// The CORS rules.
pub fn cors() -> Path {
    cluster(&["cors"], false)
}

/// The committed heads of a node's audit logs.
pub fn audit_anchors(node: &str) -> Path {
    audit_anchors_at(&encode(node.as_bytes()))
}

/// A node's audit anchors, by the encoded row name from a listing.
pub fn audit_anchors_at(name: &str) -> Path {
    cluster(&["audit-anchors", name], true)
}

/// The directory of audit anchors.
pub fn audit_anchor_nodes() -> Path {
    cluster(&["audit-anchors"], true)
}

/// One of the fixed number of hash buckets that count failed logins.
pub fn lock_out(bucket: u16) -> Path {
    cluster(&["lock-outs", &format!("{bucket:04x}")], true)
}

/// The directory of lockout buckets.
pub fn lock_outs() -> Path {
    cluster(&["lock-outs"], true)
}

/// The encrypted shares of the last rekey.
pub fn rekey_backup(kind: &str) -> Path {
    cluster(&["rekey-backups", kind], false)
}

/// The rate quotas.
pub fn quotas() -> Path {
    cluster(&["quotas"], false)
}

/// The further settings of rate quotas.
pub fn quota_options() -> Path {
    cluster(&["quota-options"], false)
}

/// When an operator last wrote or deleted each quota.
pub fn quota_changes() -> Path {
    cluster(&["quota-changes"], false)
}

/// A password policy.
pub fn password_policy(name: &str) -> Path {
    let segments: Vec<_> = std::iter::once("password-policies").chain(name.split('/')).collect();
    path(&segments, false)
}

/// The directory of password policies.
pub fn password_policies() -> Path {
    path(&["password-policies"], false)
}

/// A path below `identity/`.
pub fn identity(below: &[&str]) -> Path {
    path(&[&["identity"], below].concat(), false)
}

/// A row below `import/`.
pub fn import(name: &str) -> Path {
    path(&["import", name], false)
}

/// A path below `oidc/`.
pub fn oidc(segments: &[&str]) -> Path {
    path(&[&["oidc"], segments].concat(), false)
}

/// The row that marks the code with this salt as redeemed.
pub fn spent_code(salt: &[u8; 32]) -> Path {
    spent_code_at(&encode(salt))
}

/// A redeemed code's row, by the encoded row name from a listing.
pub fn spent_code_at(name: &str) -> Path {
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

/// A level or slot of the expiry index.
pub fn lease_wheel(parts: &[&str]) -> Path {
    cluster(&[&["lease-wheel"], parts].concat(), false)
}

/// A token's index record, and the directory of its leases and children.
pub fn lease_holder(token: &[u8; 32]) -> Path {
    cluster(&["lease-holders", &encode(token)], false)
}

/// A lease or child of an indexed token.
pub fn lease_held(token: &[u8; 32], name: &str) -> Path {
    cluster(&["lease-holders", &encode(token), name], false)
}

/// A queued revocation by prefix, mount or token.
pub fn lease_ending(name: &str) -> Path {
    cluster(&["lease-endings", name], false)
}

/// The directory of queued revocations.
pub fn lease_endings() -> Path {
    cluster(&["lease-endings"], false)
}

/// A pending revocation of a mount, by the last segment of its lease ID.
pub fn lease_outgoing(mount: &[u8; 16], name: &str) -> Path {
    cluster(&["lease-outbox", &hex::encode(mount), name], false)
}

/// The directory of a mount's pending revocations.
pub fn lease_outbox_of(mount: &[u8; 16]) -> Path {
    cluster(&["lease-outbox", &hex::encode(mount)], false)
}

/// The directory of mounts with pending revocations.
pub fn lease_outbox() -> Path {
    cluster(&["lease-outbox"], false)
}

/// A path below `outside-calls/`.
pub fn outside_calls(below: &[&str]) -> Path {
    cluster(&[&["outside-calls"], below].concat(), false)
}

/// A scheduled job of an engine.
pub fn job(id: &[u8; 32]) -> Path {
    cluster(&["jobs", &encode(id)], false)
}

/// The last request to retry failed revocations.
pub fn lease_tidy() -> Path {
    cluster(&["lease-tidy"], false)
}

/// The empty row on which the new leases of a nearly full quota conflict.
pub fn lease_quota_guard(name_hash: &[u8]) -> Path {
    cluster(&["lease-quota-guards", &encode(name_hash)], false)
}

/// A path below `quota-tokens/`.
pub fn quota_tokens(below: &[&str]) -> Path {
    cluster(&[&["quota-tokens"], below].concat(), false)
}

/// The lease count quotas.
pub fn lease_quotas() -> Path {
    cluster(&["lease-quotas"], false)
}

/// The root directory of a mount in the transaction's namespace.
pub fn of_mount(mount: MountId) -> Path {
    Path { owner: Owner::Namespace, mount, segments: Vec::new(), flat: false }
}

/// All flat directories. Their rows are not counted as children, so a directory walk misses them.
pub fn flat_directories() -> [Path; 6] {
    let names = ["tokens", "accessors", "join-tokens", "lock-outs", "audit-anchors", "spent-codes"];
    names.map(|name| cluster(&[name], true))
}

/// Encodes bytes as unpadded base64url, for row names and tokens.
pub fn encode(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

/// A row of the namespace that the transaction is in.
fn path(segments: &[&str], flat: bool) -> Path {
    Path { owner: Owner::Namespace, ..cluster(segments, flat) }
}

/// A cluster-wide row, which belongs to no namespace.
fn cluster(segments: &[&str], flat: bool) -> Path {
    Path {
        owner: Owner::Cluster,
        mount: MountId::CORE,
        segments: segments.iter().map(|segment| (*segment).to_owned()).collect(),
        flat,
    }
}
