//! Keeps a token from escaping its restrictions by creating another token.
//!
//! A new token records the policy names and entity of its creator and of the creator's ancestors.
//! Their current usage conditions and approval requirements apply to it. So do their denials,
//! unless `sudo` or a token role entitled the creator to assign policies that it does not have.

use std::sync::Arc;

use conclave_barrier::Transaction;
use conclave_policy::Ancestor;

use super::{Permit, own_rights};
use crate::acl_cache::{AclCache, TokenRights};
use crate::namespaces::NamespaceRecord;
use crate::tokens::ancestors::{self, AncestorRecord};
use crate::tokens::{self, Kind, NewToken, TokenRecord};
use crate::{Error, ErrorCode, Kernel, errors};

/// The feature level from which all members enforce inherited restrictions.
const LEVEL: u32 = 3;

/// Records in `new` what it inherits from the caller. `keeps_denials` is set if the caller may
/// assign only its own policies.
pub fn inherit(
    kernel: &Kernel,
    permit: &Permit,
    tx: &Transaction,
    new: &mut NewToken,
    keeps_denials: bool,
) -> Result<(), Error> {
    let parent = &permit.caller.as_ref().ok_or_else(errors::permission_denied)?.record;
    // A batch token must stay short, so it records ancestors only if they restrict it now.
    if parent.is_root()
        || (new.kind == Kind::Batch && !permit.acl().restricts_descendants(keeps_denials))
    {
        return Ok(());
    }
    let mut all = ancestors::of(parent)?;
    for ancestor in &mut all {
        ancestor.keeps_denials &= keeps_denials;
    }
    let entity_id = permit.identity().map_or("", |identity| identity.id());
    let is_same_entity = parent.is_of(tx) && new.entity_id == entity_id;
    if !is_same_entity || tokens::derive_policies(&new.policies, false) != parent.policies {
        // Copy the entity's policy names, because the new token may outlive the entity.
        let policies = match permit.identity().filter(|_| !is_same_entity) {
            Some(identity) => identity.with(&parent.policies).into_owned(),
            None => parent.policies.clone(),
        };
        let (namespace, entity_id) = (parent.namespace.clone(), entity_id.to_owned());
        let ancestor = AncestorRecord { namespace, policies, entity_id, keeps_denials };
        if !all.contains(&ancestor) {
            all.push(ancestor);
        }
    }
    if permit.acl().has_conditions && !all.is_empty() {
        kernel.require_feature_level(LEVEL, "a token that inherits usage conditions")?;
    }
    new.login_private = ancestors::encode(all)?;
    Ok(())
}

/// Adds the restrictions that a token inherits in `namespace` to its own rights there.
pub(super) fn restrict(
    kernel: &Kernel,
    cache: &AclCache,
    token: &TokenRecord,
    mut rights: TokenRights,
    namespace: &NamespaceRecord,
    now_ms: u64,
    tx: &mut Transaction,
) -> Result<TokenRights, Error> {
    let mut restricting = Vec::new();
    for AncestorRecord { namespace: home, policies, entity_id, keeps_denials } in
        ancestors::of(token)?
    {
        let mut ancestor =
            TokenRecord { namespace: home, policies, entity_id, ..TokenRecord::default() };
        let theirs = match own_rights(kernel, cache, &ancestor, namespace, now_ms, tx) {
            // The ancestor's entity is deleted or disabled, so templated restrictions fail closed.
            Err(error) if error.code == ErrorCode::PermissionDenied => {
                ancestor.entity_id.clear();
                own_rights(kernel, cache, &ancestor, namespace, now_ms, tx)?
            }
            theirs => theirs?,
        };
        if theirs.acl.restricts_descendants(keeps_denials) {
            let is_same_entity = matches!((&theirs.identity, &rights.identity),
                (Some(theirs), Some(own)) if theirs.id() == own.id());
            restricting.push(Ancestor::new(theirs.acl, keeps_denials, is_same_entity));
        }
    }
    if !restricting.is_empty() {
        rights.acl = Arc::new(rights.acl.inheriting(restricting));
    }
    Ok(rights)
}
