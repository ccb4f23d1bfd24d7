//! Login MFA.
//!
//! ```text
//! sys/login-mfa/{method,enforcement}/<id>
//! sys/mfa/totpkeys/<method id>/<entity id>     the key; the entity has its parameters
//! ```
//!
//! **No login may lose its second factor.** An enforcement is imported even if none of its methods
//! is, and then refuses its logins. If its targets are unknown, it applies to every login.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::ids::make_id;
use conclave_mfa::import::{self, Enforcement, Method};
use conclave_otp::{Algorithm, Totp, decode_key};

use super::directory::Directory;
use super::records::{self, Enrollment, Entity};
use super::{Namespaces, report};
use crate::protobuf::{self, UNKNOWN_FIELDS};
use crate::{Error, Namespace, Result};

pub(super) fn import(directory: &Directory, namespaces: &Namespaces<'_>) -> Result {
    let mut mfa = Mfa { directory, namespaces, methods: BTreeMap::new() };
    for holder in namespaces.iter() {
        holder.source.each_raw("sys/login-mfa/method/", |_, record| mfa.method(holder, record))?;
    }
    for entity in directory.entities.values() {
        let namespace = namespaces.get(&entity.namespace_id)?;
        for enrollment in &entity.enrollments {
            let path = format!("entity/name/{}", entity.name);
            namespace.identity.object(&path, || mfa.enroll(namespace, entity, enrollment))?;
        }
    }
    let mut enforcements: BTreeMap<&str, Vec<Enforcement>> = BTreeMap::new();
    for holder in namespaces.iter() {
        holder.source.discard(KEYS, "unused MFA keys");
        for id in holder.source.keys(ENFORCEMENTS) {
            let key = format!("{ENFORCEMENTS}{id}");
            let read = holder.source.object(&key, || mfa.read_enforcement(holder, &key))?;
            let (namespace, enforcement) = match read {
                Some(None) => continue,
                Some(Some(enforcement)) => enforcement,
                None => (holder, mfa.refuse_all(holder)?),
            };
            enforcements.entry(&namespace.vault_id).or_default().push(enforcement);
        }
    }
    enforcements.into_iter().try_for_each(|(id, all)| mfa.store(namespaces.get(id)?, all))
}

struct Mfa<'a> {
    directory: &'a Directory,
    namespaces: &'a Namespaces<'a>,
    /// The imported methods, each with the namespace that stored it.
    methods: BTreeMap<String, &'a Namespace>,
}

impl<'a> Mfa<'a> {
    fn method(&mut self, holder: &'a Namespace, record: &[u8]) -> Result {
        let stored: records::Method = protobuf::decode(record)?;
        let namespace = self.namespaces.of_record(holder, &stored.namespace_id)?;
        holder.source.report_as(&api_path(holder, namespace, "method", &stored.id));
        let config = stored.totp.as_ref().ok_or_else(|| {
            Error::manual("not imported, because Conclave has only TOTP; enroll the users in that")
        })?;
        if protobuf::has_unknown_fields(&stored, record) {
            holder.source.note(UNKNOWN_FIELDS);
        }
        let totp = totp(config.algorithm, config.digits, config.period_s, config.skew)?;
        let mut method = Method::default();
        (method.id, method.name) = (stored.id.clone(), stored.name.clone());
        method.issuer.clone_from(&config.issuer);
        method.key_bytes = config.key_bytes.into();
        method.qr_pixels = config.qr_pixels.into();
        method.attempts_max = config.attempts_max.into();
        for name in namespace.transact(move |_, tx, _| import::method(tx, &method, totp))? {
            holder.source.note(&format!(
                "{name} is outside Conclave's range and was changed; existing enrollments keep \
                 working"
            ));
        }
        self.methods.insert(stored.id, holder);
        Ok(())
    }

    fn enroll(&self, namespace: &Namespace, entity: &Entity, enrollment: &Enrollment) -> Result {
        let method_id = enrollment.method_id.clone();
        let (Some(holder), Some(secret)) = (self.methods.get(&method_id), &enrollment.secret.totp)
        else {
            return Err(Error::Discarded("enrollments in missing MFA methods"));
        };
        let mut key = secret.key.clone();
        // A merge moves the parameters to another entity, but not the key.
        for source in [&namespace.source, &holder.source] {
            for owner_id in [&entity.id, &secret.account] {
                if key.is_empty()
                    && let Some(record) = source.get(&format!("{KEYS}{method_id}/{owner_id}"))?
                {
                    key = record.text("key")?;
                }
            }
        }
        let key = decode_key(&key).ok_or_else(|| {
            Error::manual("its MFA key is missing from the snapshot; enroll the user again")
        })?;
        let totp = totp(secret.algorithm, secret.digits, secret.period_s, secret.skew)?;
        let entity_id = entity.id.clone();
        namespace.transact(move |_, tx, _| import::key(tx, &entity_id, &method_id, totp, &key))
    }

    /// Returns `None` if the enforcement's namespace does not exist.
    fn read_enforcement(
        &self,
        holder: &'a Namespace,
        key: &str,
    ) -> Result<Option<(&'a Namespace, Enforcement)>> {
        let record = holder.source.get_raw(key)?.unwrap_or_default();
        let stored: records::Enforcement = protobuf::decode(&record)?;
        let Ok(namespace) = self.namespaces.of_record(holder, &stored.namespace_id) else {
            return Ok(None);
        };
        let note = |message| holder.source.note(message);
        holder.source.report_as(&api_path(holder, namespace, "login-enforcement", &stored.name));
        if protobuf::has_unknown_fields(&stored, &record) {
            note(UNKNOWN_FIELDS);
        }
        let mut enforcement = Enforcement::default();
        let method_ids = stored.method_ids.iter().filter(|id| self.methods.contains_key(*id));
        enforcement.method_ids = method_ids.cloned().collect();
        if enforcement.method_ids.is_empty() {
            note(NO_METHOD);
            enforcement.method_ids = stored.method_ids;
        } else if enforcement.method_ids.len() < stored.method_ids.len() {
            note(FEWER_METHODS);
        }
        let accessor = |old: &String| namespace.accessor(old).unwrap_or_else(|| old.clone());
        enforcement.accessors = stored.accessors.iter().map(accessor).collect();
        (enforcement.id, enforcement.name) = (stored.id, stored.name);
        (enforcement.group_ids, enforcement.entity_ids) = (stored.group_ids, stored.entity_ids);
        // An external build of an auth method is imported as the built-in one.
        let built_in = |kind: &String| Some(kind.split_once("-plugin-auth-")?.1.to_owned());
        enforcement.mount_types = stored.mount_types.iter().filter_map(built_in).collect();
        enforcement.mount_types.extend(stored.mount_types);
        self.add_foreign_members(&mut enforcement);
        let has_identities = enforcement.group_ids.len() + enforcement.entity_ids.len() > 0;
        if has_identities && self.directory.is_incomplete {
            note(UNKNOWN_TARGETS);
            enforcement.accessors = self.auth_accessors(namespace);
        }
        Ok(Some((namespace, enforcement)))
    }

    /// Names the members that the enforcement's groups lose because they are in another namespace.
    fn add_foreign_members(&self, enforcement: &mut Enforcement) {
        let Directory { entities, groups, .. } = self.directory;
        let named = BTreeSet::from_iter(enforcement.group_ids.clone());
        if named.is_empty() {
            return;
        }
        for group in groups.values() {
            let ancestors = self.directory.with_ancestors(std::slice::from_ref(&group.id));
            if !ancestors.iter().any(|id| named.contains(*id)) {
                continue;
            }
            let mut parents = group.parent_ids.iter().filter_map(|id| groups.get(id));
            if parents.any(|parent| parent.namespace_id != group.namespace_id) {
                enforcement.group_ids.push(group.id.clone());
            }
            let members = group.entity_ids.iter().filter_map(|id| entities.get(id));
            let foreign = members.filter(|member| member.namespace_id != group.namespace_id);
            enforcement.entity_ids.extend(foreign.map(|member| member.id.clone()));
        }
    }

    fn store(&self, namespace: &Namespace, enforcements: Vec<Enforcement>) -> Result {
        let write =
            |all: Vec<_>| namespace.transact(move |_, tx, _| import::enforcements(tx, &all));
        match write(enforcements) {
            Err(Error::Failed(cause)) => {
                report(namespace, "mfa/login-enforcement/", &format!("not imported: {cause}"))?;
                write(vec![self.refuse_all(namespace)?])
            }
            result => result,
        }
    }

    /// An enforcement that no login can satisfy, in place of one that cannot be imported.
    fn refuse_all(&self, namespace: &Namespace) -> Result<Enforcement> {
        let mut enforcement = Enforcement::default();
        enforcement.id = make_id(&namespace.kernel().ports);
        enforcement.name = format!("not-imported-{}", enforcement.id);
        enforcement.accessors = self.auth_accessors(namespace);
        report(namespace, &format!("mfa/login-enforcement/{}", enforcement.name), REFUSES_ALL)?;
        Ok(enforcement)
    }

    /// The accessors of the auth mounts in a namespace and its descendants.
    fn auth_accessors(&self, namespace: &Namespace) -> Vec<String> {
        let below = self.namespaces.iter().filter(|other| other.path.starts_with(&namespace.path));
        let all = below.flat_map(|other| other.accessors.borrow().clone().into_values());
        Vec::from_iter(all.filter(|it| it.starts_with("auth_")).collect::<BTreeSet<_>>())
    }
}

fn totp(algorithm: i32, digits: u32, period_s: u32, skew: u32) -> Result<Totp> {
    let algorithm = match algorithm {
        0 => Algorithm::Sha1,
        1 => Algorithm::Sha256,
        2 => Algorithm::Sha512,
        _ => return Err(Error::failed("the TOTP algorithm is not supported")),
    };
    Ok(Totp { algorithm, digits, period_s: period_s.into(), skew: skew.into() })
}

/// The path of a method or enforcement, relative to the namespace that stores it.
fn api_path(holder: &Namespace, namespace: &Namespace, kind: &str, name: &str) -> String {
    let below = namespace.path.strip_prefix(&holder.path).unwrap_or_default();
    format!("{below}identity/mfa/{kind}/{name}")
}

const ENFORCEMENTS: &str = "sys/login-mfa/enforcement/";
const KEYS: &str = "sys/mfa/totpkeys/";

const NO_METHOD: &str = "none of its methods is imported, so the logins that it covers are \
    refused; give it a TOTP method and enroll the users";
const FEWER_METHODS: &str =
    "some of its methods are not imported; enroll their users in the others";
const UNKNOWN_TARGETS: &str = "it covers every auth method, because some identities are not \
    imported; restore them, then correct auth_method_accessors";
const REFUSES_ALL: &str = "this refuses all logins in place of an enforcement that is not \
    imported; create that one, then delete this one";
