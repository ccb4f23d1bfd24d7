//! The engines that can be mounted.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use conclave_mount::catalog::Launcher;
use conclave_mount::internal::{Claim, Coverage, Facts, NO_MANAGED_KEYS, facts_of};
use conclave_mount::{Class, Engine, Network, Offline, Workers};

use super::record::MountRecord;
use crate::{Error, ErrorCode};

/// Engines by class and type name, and the services that they get from the node. The server binary
/// fills it. One name may be both an auth method and a secrets engine.
#[derive(Clone)]
pub struct EngineRegistry {
    engines: BTreeMap<Class, BTreeMap<&'static str, Arc<dyn Engine>>>,
    /// The engines' outbound connections.
    pub network: Arc<dyn Network>,
    /// Threads for key generation, if it has its own.
    pub key_workers: Option<Arc<dyn Workers>>,
    /// Runs external plugins, if the node has a plugin directory.
    pub plugin_host: Option<Arc<dyn Launcher>>,
    /// The plugin names of the built-in database drivers, which the catalog lists.
    pub database_drivers: Vec<&'static str>,
}

impl EngineRegistry {
    /// A registry of these engines, without network access.
    pub fn new(engines: Vec<Arc<dyn Engine>>) -> Self {
        let mut registry = Self {
            engines: BTreeMap::new(),
            network: Arc::new(Offline),
            key_workers: None,
            plugin_host: None,
            database_drivers: Vec::new(),
        };
        for engine in engines {
            registry.engines.entry(engine.class()).or_default().insert(engine.kind(), engine);
        }
        registry
    }

    /// Gives engines outbound connections.
    #[must_use]
    pub fn with_network(self, network: Arc<dyn Network>) -> Self {
        Self { network, ..self }
    }

    /// Gives key generation its own threads, so that it does not queue behind password hashing.
    #[must_use]
    pub fn with_key_workers(self, workers: Arc<dyn Workers>) -> Self {
        Self { key_workers: Some(workers), ..self }
    }

    /// All engines, sorted by class and type name.
    pub fn all(&self) -> impl Iterator<Item = &dyn Engine> {
        self.engines.values().flat_map(BTreeMap::values).map(|engine| &**engine)
    }

    /// The engine with this class and type.
    pub fn get(&self, class: Class, kind: &str) -> Option<&Arc<dyn Engine>> {
        self.engines.get(&class)?.get(kind)
    }

    /// Resolves a requested type name to an engine type and the version that the name selects.
    pub fn resolve<'a>(&self, name: &'a str) -> (&'a str, Option<&'a str>) {
        let versioned = name.rsplit_once("-v");
        let alias = self.all().find_map(|engine| match versioned {
            Some((kind, version))
                if kind == engine.kind() && engine.versions().contains(&version) =>
            {
                Some((kind, Some(version)))
            }
            _ => (engine.former_kind() == Some(name)).then(|| (engine.kind(), None)),
        });
        alias.unwrap_or((name, None))
    }

    /// The facts of a mount's engine. A plugin, a system mount and an unknown type have none.
    #[doc(hidden)]
    pub fn facts(&self, mount: &MountRecord) -> Facts {
        let class = if mount.is_auth() { Class::Auth } else { Class::Secret };
        let engine = self.get(class, &mount.kind);
        engine.map(|engine| facts_of(&**engine, &mount.options)).unwrap_or_default()
    }

    /// The engine that serves a mount.
    pub fn of(&self, mount: &MountRecord) -> Result<&Arc<dyn Engine>, Error> {
        static EXTERNAL: LazyLock<Arc<dyn Engine>> = LazyLock::new(|| Arc::new(External));
        if mount.plugin().is_some() {
            return Ok(&EXTERNAL);
        }
        let class = if mount.is_auth() { Class::Auth } else { Class::Secret };
        self.get(class, &mount.kind).ok_or_else(|| {
            let kind = &mount.kind;
            let message = format!("this build has no engine of type {kind:?}; run one that has it");
            Error::new(ErrorCode::Internal, message)
        })
    }
}

/// The properties that all plugins share. Their requests go to the kernel's `plugins::Backend`.
struct External;

impl Engine for External {
    fn kind(&self) -> &'static str {
        conclave_mount::catalog::MOUNT_KIND
    }

    fn coverage(&self) -> Option<Coverage> {
        Some(Coverage {
            trash: Claim::NotApplicable(
                "the core cannot tell which rows make up a plugin's object",
            ),
            restore: Claim::Manual("check what the plugin has changed since the backup"),
            promotion: Claim::Manual("check what the plugin has changed in the old cluster"),
            history: Claim::HOOK,
            sync: Claim::NotApplicable("reading from a plugin may create a credential"),
            pause: Claim::HOOK,
            password_check: Claim::Manual("test the credentials of plugins and clouds by hand"),
            managed_keys: NO_MANAGED_KEYS,
        })
    }

    fn feature_level(&self) -> u32 {
        conclave_mount::catalog::FEATURE_LEVEL
    }

    fn is_storage_only(&self) -> bool {
        false
    }

    fn serves_head(&self, _path: &str) -> bool {
        true
    }

    fn has_login_names(&self) -> bool {
        true
    }

    fn lends_outside(&self) -> bool {
        true
    }
}
