//! One service token, from its record and that of its lease.

use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use conclave_kernel::policy_store::{ROOT_POLICY, WRAPPING_POLICY};
use conclave_kernel::tokens::import::{ANCESTORS_MAX, CHILDLESS_ANCESTORS};
use conclave_kernel::tokens::{self, TokenRecord, tighter};
use conclave_mount::LOGIN_PRIVATE_BYTES_MAX;
use serde_json::json;

use super::cubbyhole::Cubbyhole;
use crate::grants::{Login, Mounts, Outcome};
use crate::odd_fields::valid_networks;
use crate::{Error, Fields, Mount, Namespace, Result, View, lifetimes};

/// A token in the snapshot.
pub(super) struct Stored<'a> {
    pub(super) namespace: &'a Namespace,
    pub(super) source: &'a View,
    pub(super) salted_id: &'a str,
    /// The hash under which Conclave stores it.
    pub(super) hash: [u8; 32],
    pub(super) token: &'a Fields,
    pub(super) lease: Option<&'a Fields>,
}

#[derive(Clone, Copy)]
pub(super) enum Parent {
    None,
    Token([u8; 32], Outcome),
}

/// Fails with `Discarded` if the token is no longer valid in Vault.
pub(super) fn import(stored: &Stored<'_>, parent: Parent, mounts: &Mounts<'_>) -> Result<Outcome> {
    let Stored { namespace, source, token, .. } = *stored;
    let mut record = stored.read()?;
    let mut ancestors = attach(&mut record, parent)?;
    let cubbyhole = Cubbyhole::of(namespace, token, stored.salted_id)?;
    let wraps = record.policies == [WRAPPING_POLICY];
    if wraps {
        record.path = cubbyhole.take_creation_path()?.unwrap_or(record.path);
    } else if record.path.starts_with("auth/") && !record.path.starts_with("auth/token/") {
        let mount = mounts.find(namespace, &record.path).ok_or_else(|| Error::manual(NO_MOUNT))?;
        stored.link_login(&mut record, mount)?;
        ancestors = 1;
    }
    stored.check_policies(&mut record)?;
    record.bound_cidrs = valid_networks(source, "bound_cidrs", record.bound_cidrs);
    if record.renewable {
        // Vault stores the creation time in whole seconds, and before it computes the expiry.
        let total_ms = record.expires_ms.saturating_sub(record.created_ms).saturating_sub(60_000);
        let lifetime_ms = if record.period_ms > 0 { record.period_ms } else { total_ms };
        let mount = mounts.find(namespace, &record.path).map(|mount| &*mount.record);
        lifetimes::check(namespace, mount, "lifetime", lifetime_ms);
    }
    if ancestors >= CHILDLESS_ANCESTORS {
        source.note(&format!(
            "imported, but it has {CHILDLESS_ANCESTORS} or more ancestors, and so can create only \
             orphan tokens; replace it if its client creates child tokens"
        ));
    }
    let (id, accessor, created_ms) =
        (token.text("id")?, record.accessor.clone(), record.created_ms);
    namespace
        .transact(move |kernel, tx, _| tokens::import::token(&kernel.barrier, tx, &id, &record))?;
    cubbyhole.import(&stored.hash, &accessor, wraps)?;
    Ok(Outcome::Imported { created_ms, ancestors })
}

/// Makes the token a child of `parent`, and returns its number of ancestors.
fn attach(record: &mut TokenRecord, parent: Parent) -> Result<usize> {
    match parent {
        Parent::None => Ok(0),
        Parent::Token(_, Outcome::Ended) => Err(ENDED),
        Parent::Token(_, Outcome::LeftOut) => {
            Err(Error::manual("not imported, because its parent was not; replace the token"))
        }
        Parent::Token(_, Outcome::Imported { ancestors: ANCESTORS_MAX.., .. }) => {
            Err(Error::manual(format!(
                "not imported, because it has more than {ANCESTORS_MAX} ancestors; replace it with \
                 an orphan token"
            )))
        }
        Parent::Token(hash, Outcome::Imported { created_ms, ancestors }) => {
            // Vault's nodes can disagree about the time, but no token may be older than its parent.
            (record.parent, record.created_ms) = (hash.into(), record.created_ms.max(created_ms));
            Ok(ancestors + 1)
        }
    }
}

impl Stored<'_> {
    /// The token as an orphan. Fields in camel case are from before Vault 0.6.2.
    fn read(&self) -> Result<TokenRecord> {
        let (token, now_ms) = (self.token, self.namespace.now_ms());
        token.ignore(&["type", "parent", "namespace_id"]);
        let accessor = token.text("accessor")?;
        if !accessor.is_empty() {
            self.source.report_as(&format!("accessors/{accessor}"));
        }
        let seconds: u64 = token.get(token.either(&["creation_time", "CreationTime"]))?;
        let mut record = TokenRecord {
            accessor: match accessor.is_empty() {
                true => {
                    conclave_kernel::ids::make_base62(&self.namespace.kernel().ports).to_string()
                }
                false => accessor,
            },
            created_ms: seconds.saturating_mul(1000).min(now_ms),
            display_name: token.text(token.either(&["display_name", "DisplayName"]))?,
            policies: token.get("policies")?,
            path: token.text("path")?,
            metadata: token.get("meta")?,
            ttl_ms: token.duration_ms("ttl")?,
            explicit_max_ttl_ms: token
                .duration_ms(token.either(&["explicit_max_ttl", "ExplicitMaxTTL"]))?,
            period_ms: token.duration_ms("period")?,
            uses_left: tighter(self.uses("num_uses")?, self.uses("NumUses")?),
            bound_cidrs: token.get("bound_cidrs")?,
            role: token.text("role")?,
            entity_id: token.text("entity_id")?,
            ..TokenRecord::default()
        };
        self.lease.map(|lease| read_lease(lease, &mut record)).transpose()?;
        // Vault revokes any other token that has no lease or no expiry.
        let may_be_eternal = record.policies == [ROOT_POLICY] && record.ttl_ms == 0;
        let lives = record.expires_ms > now_ms || (record.expires_ms == 0 && may_be_eternal);
        if lives { Ok(record) } else { Err(ENDED) }
    }

    /// A negative count marks a token that is used up or being revoked.
    fn uses(&self, name: &str) -> Result<u64> {
        self.token.get::<i64>(name)?.try_into().map_err(|_| ENDED)
    }

    /// Ties the token to its auth mount, which then renews it, and revokes it when it is disabled.
    fn link_login(&self, record: &mut TokenRecord, mount: &Mount) -> Result {
        record.parent.clone_from(&mount.record.token_parent);
        record.mount_path_bytes = u32::try_from(mount.record.path.len()).unwrap_or(u32::MAX);
        let (Some(translate), Some(lease)) = (mount.kind.login, self.lease) else { return Ok(()) };
        let auth = lease.object("auth")?;
        auth.ignore_all();
        let internal = &auth.object("internal_data")?;
        internal.ignore_all();
        let mut login =
            Login { auth: &auth, internal, metadata: &mut record.metadata, private: Bytes::new() };
        let cause = match translate(mount, &mut login) {
            Ok(()) if login.private.len() <= LOGIN_PRIVATE_BYTES_MAX => {
                record.login_private = login.private;
                return Ok(());
            }
            Ok(()) => format!("its login data has more than {LOGIN_PRIVATE_BYTES_MAX} bytes"),
            Err(Error::Discarded(what)) => format!("its login refers to {what}"),
            Err(Error::Manual(cause) | Error::Failed(cause)) => cause,
            Err(fatal @ Error::Fatal(_)) => return Err(fatal),
        };
        record.renewable = false;
        self.source.note(&format!("imported, but not renewable: {cause}"));
        Ok(())
    }

    /// Handles the kinds of policies that Conclave's tokens do not have.
    fn check_policies(&self, record: &mut TokenRecord) -> Result {
        if self.token.flag("no_identity_policies")? && !record.entity_id.is_empty() {
            return Err(Error::manual(
                "not imported, because it would gain its entity's policies; replace the token",
            ));
        }
        if record.policies == ["control-group"] {
            return Err(Error::manual("a request that awaits approval is not imported; repeat it"));
        }
        for name in &mut record.policies {
            *name = self.namespace.policy_name(name);
        }
        let policy = self.token.text("inline_policy")?;
        if !policy.is_empty() {
            let hash = digest(&SHA256, policy.as_bytes());
            let name = format!("inline-{}", hex::encode(&hash.as_ref()[..16]));
            self.namespace
                .write(&format!("sys/policies/acl/{name}"), &json!({"policy": policy}))?;
            self.source.note(&format!(
                "its inline policy is now the policy {name}; delete that when the token has expired"
            ));
            record.policies.push(name);
        }
        Ok(())
    }
}

/// Reads what only the token's lease has. Its other fields repeat the token's.
fn read_lease(lease: &Fields, record: &mut TokenRecord) -> Result {
    lease.ignore_all();
    let auth = lease.object("auth")?;
    auth.ignore_all();
    record.expires_ms = lease.time_ms("expire_time")?;
    record.renewed_ms = lease.time_ms("last_renewal_time")?;
    record.renewable = auth.flag("renewable")? && record.expires_ms > 0;
    record.max_ttl_ms = auth.duration_ms("max_ttl")?;
    let explicit_max_ttl_ms = auth.duration_ms("explicit_max_ttl")?;
    record.explicit_max_ttl_ms = tighter(record.explicit_max_ttl_ms, explicit_max_ttl_ms);
    if record.period_ms == 0 {
        record.period_ms = auth.duration_ms("period")?;
    }
    Ok(())
}

const ENDED: Error = Error::Discarded("expired and revoked tokens");

const NO_MOUNT: &str = "not imported, because the auth method that issued it was not; its client \
                        must log in another way";
