//! Finds the object at a path, and all requests that reach it.

use std::collections::BTreeSet;

use conclave_kernel::identity::{ENTITIES, GROUPS, name_key};
use conclave_kernel::mounts::{MountRecord, MountTable};
use conclave_kernel::system_route::is_system_path;
use conclave_kernel::{Error, Operation};
use conclave_mount::effects::{Action, CredentialKind};
use conclave_policy::Capability;

use crate::declared::Declared;
use crate::page::Page;
use crate::probe::{OPERATIONS, Probe};
use crate::reader::{Keys, Reader};

/// Returns the requests to evaluate for `path`: one for each capability, on `path` and on every
/// other path that reaches the same object. Requests that no route serves are left out, unless that
/// would leave none. The reader must be in the path's namespace.
pub(crate) async fn probes(
    reader: &mut Reader<'_>,
    mounts: &MountTable,
    path: &str,
    capabilities: &[Capability],
    page: &mut Page,
) -> Result<Vec<Probe>, Error> {
    let mut probes = Vec::new();
    for capability in OPERATIONS.into_iter().filter(|it| it.lists() || !path.ends_with('/')) {
        probes.push(Probe::new(reader.kernel, mounts, path, capability)?);
    }
    let mount = mounts.find(path).filter(|it| path.starts_with(&it.path) && !is_system_path(path));
    let mut object = match mount {
        Some(mount) => Object::new(&mount.path, Declared::of_mount(reader.kernel, mount)),
        None => Object::new("", Declared::of_system(reader.kernel)),
    };
    probes.iter().for_each(|probe| object.add_target(probe, page));
    if let Some(mount) = mount {
        object.add_secret(reader, mount, path, page).await?;
        object.add_references(reader, mount).await?;
    } else {
        object.add_identity_names(reader)?;
    }
    probes.extend(object.probes(reader, mounts));
    let mut seen = BTreeSet::new();
    probes.retain(|it| {
        capabilities.contains(&it.capability)
            && seen.insert((it.pattern().to_owned(), it.capability))
    });
    if probes.iter().any(|probe| probe.route().is_some()) {
        probes.retain(|probe| probe.route().is_some());
    }
    Ok(probes)
}

/// An object's names, relative to `base`.
struct Object<'m> {
    base: &'m str,
    routes: Vec<Declared>,
    /// The paths that manage it.
    paths: BTreeSet<String>,
    /// Secrets and folders, whose names may equal such paths.
    secrets: BTreeSet<String>,
    /// Whether routes that show only its settings count. Reading metadata is not reading a secret.
    includes_settings: bool,
}

impl<'m> Object<'m> {
    fn new(base: &'m str, mut routes: Vec<Declared>) -> Self {
        for it in routes.iter_mut().filter(|it| it.issues(CredentialKind::Certificate)) {
            it.effects.object.get_or_insert("issuer/default");
        }
        let (paths, secrets) = Default::default();
        Self { base, routes, paths, secrets, includes_settings: false }
    }

    /// Adds the name of the object that the probe's route declares as its target. It marks the
    /// report as incomplete if the route does not declare its effects.
    fn add_target(&mut self, probe: &Probe, page: &mut Page) {
        let Some(it) = self.routes.iter().find(|it| probe.is_served_by(it)) else { return };
        if it.is_unknown {
            page.warn_of_gap(UNDECLARED.into());
        }
        let path = probe.path.as_str();
        let path = if self.base.is_empty() { path.trim_end_matches('/') } else { path };
        let Some(path) = path.strip_prefix(self.base) else { return };
        let name = it.effects.object_at(it.route.pattern, path).into_owned();
        self.includes_settings |= it.effects.action == Action::Show;
        if is_for_secrets(it) { &mut self.secrets } else { &mut self.paths }.insert(name);
    }

    /// Interprets `path` as the name of a KV version 2 secret or folder, such as `secret/app` for
    /// `secret/data/app`. If `path` is also an API path, it does so only if that secret or folder
    /// exists.
    async fn add_secret(
        &mut self,
        reader: &mut Reader<'_>,
        mount: &MountRecord,
        path: &str,
        page: &mut Page,
    ) -> Result<(), Error> {
        let engine = reader.kernel.engines.of(mount);
        if !engine.is_ok_and(|engine| engine.serves_versioned_secrets(&mount.options)) {
            return Ok(());
        }
        let (name, is_folder) = (&path[self.base.len()..], path.ends_with('/'));
        if !self.paths.is_empty() || !self.secrets.is_empty() {
            let metadata = format!("metadata/{name}");
            let exists = if is_folder {
                Keys::of(reader, mount, Operation::List, &metadata).next(reader).await?.is_some()
            } else {
                !reader.get(mount, &metadata, &[]).await?.is_null()
            };
            if !exists {
                return Ok(());
            }
            page.warnings.push(AMBIGUOUS.into());
        }
        if is_folder {
            let lists = self.routes.iter().filter(|it| it.operation == Operation::List);
            self.paths.extend(lists.map(|it| [it.directory(), name].concat()));
            self.includes_settings = true;
        } else {
            self.secrets.insert(name.into());
        }
        Ok(())
    }

    /// Adds the other paths of a PKI issuer or key, which a request can select by ID, by name or as
    /// `default`.
    async fn add_references(
        &mut self,
        reader: &mut Reader<'_>,
        mount: &MountRecord,
    ) -> Result<(), Error> {
        let Some((kind, _)) = self.paths.first().and_then(|path| path.split_once('/')) else {
            return Ok(());
        };
        let (kind, template) = (kind.to_owned(), format!("{kind}/:{kind}_ref"));
        if !self.routes.iter().any(|it| !it.is_unknown && it.object() == template) {
            return Ok(());
        }
        let list = reader.list(mount, &format!("{kind}s/")).await?;
        for (id, info) in list["key_info"].as_object().into_iter().flatten() {
            let name = info[format!("{kind}_name")].as_str().filter(|name| !name.is_empty());
            let names = [Some(&**id), name, (info["is_default"] == true).then_some("default")];
            let paths = names.into_iter().flatten().map(|name| format!("{kind}/{name}"));
            if paths.clone().any(|path| self.paths.contains(&path)) {
                self.paths.extend(paths);
            }
        }
        Ok(())
    }

    /// Adds the other paths of an entity or group, which a request can select by ID, by name or in
    /// its body.
    fn add_identity_names(&mut self, reader: &mut Reader<'_>) -> Result<(), Error> {
        let (path, tx) = (self.paths.first().cloned().unwrap_or_default(), &mut reader.tx);
        let ["identity", kind, by @ ("id" | "name"), key] = Vec::from_iter(path.splitn(4, '/'))[..]
        else {
            return Ok(());
        };
        let found = match (kind, by) {
            ("entity", "id") => ENTITIES.load(tx, key)?.map(|it| (it.id, it.name)),
            ("entity", _) => ENTITIES.find(tx, &name_key(key))?.map(|it| (it.id, it.name)),
            ("group", "id") => GROUPS.load(tx, key)?.map(|it| (it.id, it.name)),
            ("group", _) => GROUPS.find(tx, &name_key(key))?.map(|it| (it.id, it.name)),
            _ => None,
        };
        let mut suffixes = vec![String::new(), "/merge".into(), "/batch-delete".into()];
        if let Some((id, name)) = found {
            suffixes.extend([format!("/id/{id}"), format!("/name/{name}")]);
        }
        self.paths.extend(suffixes.iter().map(|suffix| format!("identity/{kind}{suffix}")));
        self.paths.insert(format!("identity/lookup/{kind}"));
        Ok(())
    }

    fn probes(&self, reader: &Reader<'_>, mounts: &MountTable) -> Vec<Probe> {
        let mut probes = Vec::new();
        let mut add = |it: &Declared, path: &str, has_wildcards: bool| {
            let new = if has_wildcards { Probe::for_pattern } else { Probe::new };
            let path = [self.base, path].concat();
            let all = it.capabilities().filter(|one| one.lists() || !path.ends_with('/'));
            // A name can be too long for a route, or select another one.
            let valid = all.filter_map(|one| new(reader.kernel, mounts, &path, one).ok());
            probes.extend(valid.filter(|probe| probe.is_served_by(it)));
        };
        for it in self.routes.iter().filter(|it| self.counts(it)) {
            let pattern = it.with_wildcards(it.object());
            let names = if is_for_secrets(it) { &self.secrets } else { &self.paths };
            for path in names.iter().filter_map(|name| it.effects.path_to(&pattern, name)) {
                add(it, &path, pattern != it.route.pattern);
                if let Some(unnamed) = self.without_name(it) {
                    add(unnamed, unnamed.route.pattern, false);
                }
            }
        }
        probes
    }

    fn counts(&self, it: &Declared) -> bool {
        match it.effects.action {
            _ if it.route.public => false,
            Action::Routine => false,
            Action::Show => self.includes_settings || it.effects.issues.is_some(),
            _ => true,
        }
    }

    /// Finds the variant of a write route that takes the object's name from its body, as `restore`
    /// does for `restore/:name`.
    fn without_name(&self, it: &Declared) -> Option<&Declared> {
        let (start, _) = it.route.pattern.split_once("/:")?;
        let writes = |it: &Declared| it.effects.action == Action::Write;
        self.routes.iter().find(|other| other.route.pattern == start && writes(it) && writes(other))
    }
}

fn is_for_secrets(it: &Declared) -> bool {
    it.object().starts_with('*')
}

const AMBIGUOUS: &str =
    "this is both an API path and the name of a secret or folder; the result covers both";
const UNDECLARED: &str =
    "this path's engine does not declare its effects, so other paths may reach the same object";
