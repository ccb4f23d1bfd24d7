//! Finds the objects of a namespace.

use futures::{StreamExt, stream};
use serde_json::Value;

use crate::catalog::{self, Contents, Rule};
use crate::view::{read, select};
use crate::{Entry, Fingerprint, Kind, Refusal, Server, fields, mounts, view};

/// Takes an inventory. What cannot be read becomes an [`Kind::Unreadable`] entry, so that it is
/// never taken for deleted.
pub struct Walk<'a, S> {
    server: &'a S,
    concurrency: usize,
    mount: String,
    found: &'a mut dyn FnMut(Entry, Option<Refusal>),
}

impl<'a, S: Server> Walk<'a, S> {
    /// `found` receives each entry, and the cause if it is unreadable.
    pub fn new(
        server: &'a S,
        concurrency: usize,
        found: &'a mut dyn FnMut(Entry, Option<Refusal>),
    ) -> Self {
        Self { server, concurrency: concurrency.max(1), mount: String::new(), found }
    }

    /// Finds everything in the namespace except quotas.
    pub async fn namespace(&mut self) {
        for (table, prefix) in [("sys/auth", "auth/"), ("sys/mounts", "")] {
            let listed = read(self.server, table).await;
            let listed = self.or_unreadable(table, listed).unwrap_or_default();
            for (name, mount) in fields::entries(&listed) {
                if !mounts::BUILT_IN.contains(&mounts::kind(mount)) {
                    self.mount = format!("{prefix}{name}");
                    let path = format!("{table}/{}", name.trim_end_matches('/'));
                    self.add(path, Kind::Mount, &select(Kind::Mount, mount), None);
                    Box::pin(self.mount(mount)).await;
                }
            }
            self.mount.clear();
        }
        self.contents(catalog::SYSTEM).await;
        self.contents(catalog::IDENTITY).await;
        for (directory, kind) in DIRECTORIES {
            self.objects(directory, kind).await;
        }
        self.listed_at("sys/namespaces/", "sys/namespaces/", Kind::Namespace).await;
    }

    /// Finds the quotas of the root namespace.
    pub async fn quotas(&mut self) {
        self.contents(catalog::GLOBAL).await;
    }

    async fn mount(&mut self, mount: &Value) {
        let (kind, is_auth) = (mounts::kind(mount), self.mount.starts_with("auth/"));
        let contents = if is_auth { catalog::auth_method(kind) } else { catalog::engine(kind) };
        let Some(contents) = contents else {
            let path = self.mount.clone();
            return self.read_all(std::slice::from_ref(&path), Kind::Storage).await;
        };
        self.contents(contents).await;
        let others: &[_] = match (kind, mounts::kv_version(mount)) {
            (_, Some(1)) => &[("", Kind::Value)],
            (_, Some(_)) => &[("config", Kind::Settings), ("metadata/", Kind::Secret)],
            // Each check-in rotates a password.
            ("ldap", _) if !is_auth => &[("account", Kind::Storage)],
            ("pki", _) => {
                self.listed_at("issuers/", "issuer/", Kind::Opaque).await;
                self.listed_at("keys/", "key/", Kind::Opaque).await;
                &PKI
            }
            ("ssh", _) => {
                self.ssh_issuers().await;
                &[]
            }
            _ => &[],
        };
        for &(relative, kind) in others {
            self.objects(relative, kind).await;
        }
    }

    /// Adds the CA keys of an SSH mount, except the default one, which is `config/ca`.
    async fn ssh_issuers(&mut self) {
        let mut ids = self.list(&format!("{}issuers/", self.mount), Kind::Opaque).await;
        if ids.is_empty() {
            return;
        }
        let path = format!("{}config/issuers", self.mount);
        let config = read(self.server, &path).await;
        let config = self.or_unreadable(&path, config).unwrap_or_default();
        ids.retain(|id| id != fields::text(&config, "default"));
        let paths = Vec::from_iter(ids.iter().map(|id| format!("{}issuer/{id}", self.mount)));
        self.read_all(&paths, Kind::Opaque).await;
    }

    async fn contents(&mut self, contents: Contents) {
        for &(relative, rule) in contents {
            let kind = match rule {
                Rule::Plain | Rule::PlainUnless(..) => Kind::Object,
                Rule::Defaults(_) => Kind::Settings,
                Rule::Manual(_) | Rule::ManualIf(..) | Rule::Note(_) => Kind::Opaque,
                Rule::Policy => Kind::Policy,
                Rule::AppRole => Kind::AppRole,
                Rule::User => Kind::User,
                Rule::TransitKey => Kind::TransitKey,
            };
            if relative == "config/certificate/" {
                self.listed_at("config/certificates/", relative, kind).await;
                continue;
            }
            let paths = self.objects(relative, kind).await;
            for role in paths.iter().filter(|_| kind == Kind::AppRole) {
                let directory = format!("{}/secret-id/", &role[self.mount.len()..]);
                self.objects(&directory, Kind::SecretId).await;
            }
        }
    }

    /// Adds one object, or those at any depth below a directory. Returns their paths.
    async fn objects(&mut self, relative: &str, kind: Kind) -> Vec<String> {
        let (mut paths, mut pending) = (Vec::new(), vec![format!("{}{relative}", self.mount)]);
        while let Some(path) = pending.pop() {
            if SKIPPED.contains(&path.as_str()) {
                continue;
            }
            if path.ends_with('/') {
                let names = self.list(&path, kind).await;
                pending.extend(names.iter().map(|name| format!("{path}{name}")));
            } else {
                paths.push(path);
            }
        }
        self.read_all(&paths, kind).await;
        paths
    }

    /// Adds objects whose paths do not follow from that of their list.
    async fn listed_at(&mut self, list: &str, directory: &str, kind: Kind) {
        let names = self.list(&format!("{}{list}", self.mount), kind).await;
        let path =
            |name: &String| format!("{}{directory}{}", self.mount, name.trim_end_matches('/'));
        let paths = Vec::from_iter(names.iter().map(path));
        self.read_all(&paths, kind).await;
    }

    async fn list(&mut self, path: &str, kind: Kind) -> Vec<String> {
        if !self.covers(kind) {
            return Vec::new();
        }
        let mut names = match self.server.list(path).await {
            Err(Refusal::Invalid(_)) if kind == Kind::Opaque => Vec::new(),
            names => self.or_unreadable(path, names),
        };
        names.retain(|name| !name.is_empty());
        names
    }

    async fn read_all(&mut self, paths: &[String], kind: Kind) {
        let (server, paths) = (self.server, if self.covers(kind) { paths } else { &[] });
        let mut views = stream::iter(paths)
            .map(|path| async move { (path, view(server, kind, path).await) })
            .buffered(self.concurrency);
        while let Some((path, view)) = views.next().await {
            if let Some(view) = self.or_unreadable(path, view) {
                self.add(path.clone(), kind, &view, None);
            }
        }
    }

    /// What cannot be written to Vault is not read from it either.
    fn covers(&self, kind: Kind) -> bool {
        self.server.is_conclave() || !matches!(kind, Kind::Opaque | Kind::Storage)
    }

    fn or_unreadable<T: Default>(&mut self, path: &str, result: Result<T, Refusal>) -> T {
        result.unwrap_or_else(|refusal| {
            self.add(path.to_owned(), Kind::Unreadable, &Value::Null, Some(refusal));
            T::default()
        })
    }

    fn add(&mut self, path: String, kind: Kind, view: &Value, refusal: Option<Refusal>) {
        let (mount, fields) = (self.mount.clone(), Fingerprint::of(view));
        (self.found)(Entry { path, mount, kind, fields }, refusal);
    }
}

const DIRECTORIES: [(&str, Kind); 7] = [
    ("identity/entity/id/", Kind::Entity),
    ("identity/group/id/", Kind::Group),
    ("identity/entity-alias/id/", Kind::Alias),
    ("identity/group-alias/id/", Kind::Alias),
    ("identity/mfa/method/", Kind::Opaque),
    ("auth/token/accessors/", Kind::Token),
    ("sys/leases/lookup/", Kind::Lease),
];
const PKI: [(&str, Kind); 4] = [
    ("roles/", Kind::Object),
    ("config/issuers", Kind::Opaque),
    ("certs/", Kind::Certificate),
    ("certs/revoked/", Kind::Revocation),
];
/// The leases of tokens, and objects that cannot change.
const SKIPPED: [&str; 3] =
    ["sys/leases/lookup/auth/", "sys/policies/acl/root", "identity/oidc/assignment/allow_all"];
