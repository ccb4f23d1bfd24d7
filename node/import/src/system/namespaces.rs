//! OpenBao's namespaces.
//!
//! A namespace's record is `core/namespaces/UUID` in its parent. Its own records are below
//! `namespaces/UUID/`, at any depth of nesting.

use std::rc::Rc;

use conclave_barrier::NamespaceId;
use conclave_seal::Share;
use conclave_sys_api::import::{NewNamespace, lock_namespace};
use serde_json::Value;

use super::mounts::Entry;
use crate::snapshot::SealConfig;
use crate::target::Target;
use crate::{Error, Fields, Namespace, Result, View};

/// A namespace that exists in the new cluster, and is still empty.
pub(crate) struct Created {
    pub(crate) path: String,
    pub(crate) source: View,
    /// The new shares of its own seal.
    pub(crate) shares: Vec<Share>,
    vault_id: String,
    id: NamespaceId,
    /// Empty unless its API is locked.
    unlock_key: String,
    is_sealed: bool,
}

/// Creates all namespaces. The root namespace comes first, and parents before their children.
pub(crate) fn create(source: &View, target: &Target) -> Result<Vec<Created>> {
    let mut all = vec![Created::new(source.clone(), "", "root".into(), NamespaceId::ROOT)];
    let mut next = 0;
    while let Some(parent) = all.get(next).map(|parent| parent.source.clone()) {
        parent.scan("core/namespaces/", |_, value| {
            let record = parent.parse(value)?;
            let path = record.text("path")?;
            let own = source.mounted(&format!("namespaces/{}/", record.text("uuid")?), &path);
            source.report_as(&path);
            all.push(create_one(&own, &path, &record, target).inspect_err(|_| {
                own.drop_unread("");
            })?);
            Ok(())
        })?;
        next += 1;
    }
    target.flush()?;
    Ok(all)
}

fn create_one(own: &View, path: &str, record: &Fields, target: &Target) -> Result<Created> {
    if record.flag("tainted")? {
        return Err(Error::Discarded("namespaces that were being deleted"));
    }
    let (kernel, vault_id) = (target.kernel(), record.text("id")?);
    let (unlock_key, is_sealed) = (record.text("unlock_key")?, record.flag("manually_sealed")?);
    let mut new = NewNamespace::new(kernel, &vault_id, path, record.get("custom_metadata")?)?;
    let mut shares = Vec::new();
    if let Some(config) = own.get_raw("core/seal-config")? {
        own.get_raw("core/root-key").map_err(|_| Error::failed(SHARES_MISSING))?;
        let config: SealConfig = serde_json::from_slice(&config)
            .map_err(|_| Error::failed("the namespace's seal has an unknown format"))?;
        shares = new.add_seal(kernel, config.secret_shares, config.secret_threshold)?;
    }
    let id = target.transact(NamespaceId::ROOT, move |kernel, tx, _| new.store(kernel, tx))?;
    Ok(Created { shares, unlock_key, is_sealed, ..Created::new(own.clone(), path, vault_id, id) })
}

impl Created {
    fn new(source: View, path: &str, vault_id: String, id: NamespaceId) -> Self {
        let (shares, unlock_key, is_sealed) = Default::default();
        Self { path: path.into(), source, shares, vault_id, id, unlock_key, is_sealed }
    }
}

/// Finds the records of each namespace's built-in mounts.
pub(crate) fn connect(
    created: &[Created],
    entries: &[Entry],
    target: &Rc<Target>,
) -> Vec<Rc<Namespace>> {
    let connect = |Created { path, source, vault_id, id, .. }: &Created| {
        let uuid_of = |kind: &str| {
            let is_it = |entry: &&Entry| entry.namespace_id == *vault_id && entry.kind == kind;
            entries.iter().find(is_it).map(|entry| entry.uuid.clone()).unwrap_or_default()
        };
        let view_of =
            |kind| source.mounted(&format!("logical/{}/", uuid_of(kind)), &format!("{kind}/"));
        Rc::new(Namespace {
            path: path.clone(),
            vault_id: vault_id.clone(),
            id: *id,
            source: source.clone(),
            identity: view_of("identity"),
            cubbyhole: view_of("cubbyhole"),
            cubbyhole_uuid: uuid_of("cubbyhole"),
            has_token_max_ttl: false.into(),
            accessors: Default::default(),
            missing_policies: Default::default(),
            target: target.clone(),
        })
    };
    created.iter().map(connect).collect()
}

/// Seals and locks the namespaces that were sealed or locked, children first.
pub(crate) fn restrict(created: &[Created], root: &Namespace) -> Result {
    for Created { path, is_sealed, shares, .. } in created.iter().rev() {
        if *is_sealed && !shares.is_empty() {
            root.write(&format!("sys/namespaces/{path}seal"), &Value::Null)?;
        }
    }
    for namespace in created.iter().filter(|namespace| !namespace.unlock_key.is_empty()) {
        let (id, key) = (namespace.id, namespace.unlock_key.clone());
        root.transact(move |kernel, tx, _| lock_namespace(kernel, tx, id, &key))?;
    }
    Ok(())
}

const SHARES_MISSING: &str =
    "the namespace has a seal of its own; import again, and give its unseal shares too";
