//! The roles and tokens through which an entity can get policies besides those of its identity.

use std::collections::BTreeSet;

use conclave_barrier::Transaction;
use conclave_budget::Charge;
use conclave_history::BatchTokens;
use conclave_kernel::tokens::{self, TokenRecord};
use conclave_kernel::{Error, Kernel, identity, rows};

use crate::directory::is_live;
use crate::reader::{Reader, Records};
use crate::roles::{self, Layout};

/// A role, or the tokens of an entity.
#[derive(Default)]
#[non_exhaustive]
pub struct PolicySource {
    /// A role's API path; empty for tokens.
    pub path: String,
    /// Whether it may have one of the requested policies.
    pub is_holder: bool,
    /// The entity of all its tokens, if they share one.
    pub entity_id: String,
    /// The accessor of its auth mount, if any entity with an alias there may use it.
    pub shared_mount: String,
    /// Whether a login combines it with other mappings of its mount.
    pub is_mapping: bool,
}

/// Lists the ways in which a token can get one of `policies` other than from its entity or groups:
/// all roles of the transaction's namespace, and the entities whose tokens already have one. A role
/// is listed even if it has none of `policies`; `is_holder` tells whether it may.
///
/// # Errors
/// The state cannot be read, or the roles exceed the memory of a report.
pub async fn policy_sources(
    kernel: &Kernel,
    tx: Transaction,
    now_ms: u64,
    policies: &BTreeSet<String>,
) -> Result<Vec<PolicySource>, Error> {
    let reader = &mut Reader::new(kernel, tx, now_ms, Charge::for_report());
    let (table, mut sources) = (kernel.mounts.at(&mut reader.tx)?, Vec::new());
    let holder = || PolicySource { is_holder: true, ..PolicySource::default() };
    let mut mapping_mounts = BTreeSet::new();
    for mount in table.mounts().filter(|mount| mount.is_auth()) {
        if mount.plugin().is_some() {
            sources.push(PolicySource { shared_mount: mount.accessor.clone(), ..holder() });
        } else if Layout::of(kernel, mount).has_mappings {
            mapping_mounts.insert(&mount.accessor);
        }
    }
    for subject in roles::load(reader, None).await? {
        let Some(role) = &subject.role else { continue };
        let shared_mount = match subject.assigns_entities() {
            true => Some(&table.of_tokens().accessor),
            false => role.has_any_alias.then_some(&role.accessor),
        };
        sources.push(PolicySource {
            path: subject.id.clone(),
            is_holder: !subject.policies.is_disjoint(policies),
            entity_id: subject.owner_id().unwrap_or_default().into(),
            shared_mount: shared_mount.cloned().unwrap_or_default(),
            is_mapping: mapping_mounts.contains(&role.accessor),
        });
    }
    for id in entities_of_tokens(reader, policies).await? {
        let entity = identity::entity(&mut reader.tx, &id)?;
        sources.extend(entity.map(|entity| PolicySource { entity_id: entity.id, ..holder() }));
    }
    Ok(sources)
}

async fn entities_of_tokens(
    reader: &mut Reader<'_>,
    policies: &BTreeSet<String>,
) -> Result<BTreeSet<String>, Error> {
    let holds = |token: &TokenRecord| token.policies.iter().any(|name| policies.contains(name));
    let batch = BatchTokens::load(reader.kernel, reader.tx.namespace(), true, &reader.memory);
    let batch = Box::pin(batch).await?.tokens;
    let mut ids = BTreeSet::from_iter(batch.into_values().filter(holds).map(|it| it.entity_id));
    let mut records = Records::of(rows::tokens());
    while let Some(token) = records.next::<TokenRecord>(reader).await? {
        if token.is_of(&reader.tx) && holds(&token) && is_live(reader, &token)? {
            // A token inherits the restrictions of its creators.
            ids.extend(tokens::creators(&token)?.into_iter().map(|it| it.entity_id));
            ids.insert(token.entity_id);
        }
    }
    Ok(ids)
}
