//! The libraries that the node's configuration names, and the process for each login to them.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

use conclave_signer::internal::{Device, DeviceSettings};
use conclave_supervisor::internal::DedicatedChild;
use conclave_supervisor::{Client, Namespace};
use prost::Message as _;

use super::{TokenKey, fields};
use crate::pkcs11::host::SUPERVISOR;
use crate::pkcs11::lock;
use crate::pkcs11::messages::TokenSetup;

/// A `kms_library` block.
pub struct Pkcs11Library {
    /// The name in a key's `library` field.
    pub name: String,
    /// The shared library.
    pub path: PathBuf,
    /// Paths such as `team/`, or prefixes that end in `*`. The root namespace's path is empty.
    pub allowed_namespaces: Vec<String>,
    /// Variables that are added to the node's own.
    pub environment: BTreeMap<String, String>,
}

pub(crate) struct Libraries {
    libraries: Vec<Pkcs11Library>,
    logins: Mutex<Vec<Weak<Login>>>,
}

/// The keys of one namespace that have the same library, token and PIN.
///
/// PKCS#11 logs in a whole process, so each login has its own. One key can therefore not profit from
/// the PIN of another, and a library that hangs or is reinitialized affects only one token.
pub(super) struct Login {
    identity: ([u8; 16], String, TokenSetup),
    child: DedicatedChild,
    /// Shared, because a token would lock if each of many keys tried an outdated PIN once.
    pub(super) is_rejected: AtomicBool,
    /// The names of the keys that were opened with it.
    keys: Mutex<BTreeSet<String>>,
}

impl Libraries {
    pub(crate) fn new(libraries: impl IntoIterator<Item = Pkcs11Library>) -> Self {
        Self { libraries: libraries.into_iter().collect(), logins: Mutex::default() }
    }

    pub(crate) fn open(&self, settings: &DeviceSettings<'_>) -> Result<Arc<dyn Device>, String> {
        let library = self.select(settings.get("library"), settings.namespace_path)?;
        let (setup, oaep_hash) = fields::read(settings, &library.path)?;
        if !SUPERVISOR.is_enabled() {
            return Err(NO_CHILDREN.into());
        }
        let login = self.login(settings, library, &setup.token);
        let namespace = Namespace::new(settings.namespace_id, settings.namespace_path);
        let (ports, name) = (settings.ports.clone(), settings.name.to_owned());
        let client = Client::new(&SUPERVISOR, ports, namespace, name, setup.encode_to_vec());
        Ok(Arc::new(TokenKey {
            client: client.dedicated_to(login.child.clone()),
            library: library.name.clone(),
            login,
            oaep_hash,
            can_decrypt: AtomicBool::new(false),
        }))
    }

    /// A namespace learns nothing of the libraries that it may not use.
    fn select(&self, name: &str, namespace: &str) -> Result<&Pkcs11Library, String> {
        let allowed = || self.libraries.iter().filter(|library| library.allows(namespace));
        allowed().find(|library| library.name.eq_ignore_ascii_case(name)).ok_or_else(|| {
            let names = Vec::from_iter(allowed().map(|library| format!("{:?}", library.name)));
            let names = if names.is_empty() { "none".into() } else { names.join(", ") };
            format!(
                "'library' must name a kms_library block of the node's configuration whose \
                 allowed_namespaces include this namespace; for it, this node has {names}"
            )
        })
    }

    /// Opening a key again, which follows a write to it, permits one more attempt with a rejected PIN.
    fn login(
        &self,
        settings: &DeviceSettings<'_>,
        library: &Pkcs11Library,
        token: &TokenSetup,
    ) -> Arc<Login> {
        let identity = (settings.namespace_id, library.name.clone(), token.clone());
        let mut logins = lock(&self.logins);
        logins.retain(|login| login.strong_count() > 0);
        let mut newest_first = logins.iter().rev().filter_map(Weak::upgrade);
        if let Some(login) = newest_first.find(|login| login.identity == identity) {
            let is_new_key = lock(&login.keys).insert(settings.name.to_owned());
            if is_new_key || !login.is_rejected.load(Ordering::Relaxed) {
                return login;
            }
        }
        let login = Arc::new(Login {
            identity,
            child: DedicatedChild::new(library.variables().collect()),
            is_rejected: AtomicBool::new(false),
            keys: Mutex::new([settings.name.to_owned()].into()),
        });
        logins.push(Arc::downgrade(&login));
        login
    }
}

impl Pkcs11Library {
    fn allows(&self, namespace: &str) -> bool {
        self.allowed_namespaces.iter().any(|allowed| match allowed.strip_suffix('*') {
            Some(prefix) => namespace.starts_with(prefix),
            None => allowed == namespace,
        })
    }

    /// A later variable overrides an earlier one.
    fn variables(&self) -> impl Iterator<Item = (OsString, OsString)> {
        let inherited = std::env::vars_os().filter(|(name, _)| {
            !WITHHELD.iter().any(|prefix| name.as_encoded_bytes().starts_with(prefix.as_bytes()))
        });
        inherited.chain(self.environment.iter().map(|(name, value)| (name.into(), value.into())))
    }
}

/// The prefixes of variables with the node's credentials, or with its access to the service manager.
const WITHHELD: [&str; 16] = [
    "CONCLAVE_",
    "VAULT_",
    "BAO_",
    "AWS_",
    "ARM_",
    "AZURE_",
    "IDENTITY_",
    "MSI_",
    "CLOUDSDK_",
    "GCLOUD_",
    "GCP_",
    "GOOGLE_",
    "CREDENTIALS_DIRECTORY",
    "LISTEN_",
    "NOTIFY_SOCKET",
    "WATCHDOG_",
];
const NO_CHILDREN: &str = "a PKCS#11 library runs only in a child process, which this program \
    cannot start; it needs Linux with /proc, and must call enable_pkcs11_processes in main";
