//! The mount table: which engine serves which paths.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, PoisonError, RwLock};

use conclave_barrier::{Barrier, MountId, NamespaceId, Owner, Plain, Transaction};
use conclave_mount::{Access, Engine, MountView, Operation, Route};
use conclave_ports::Ports;
use prost::Message;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::built_in::BuiltIn;
use crate::canonical::CanonicalPath;
use crate::lock_out::LockOutRecord;
use crate::routes::{self, CoreRoute, Found};
use crate::{EngineRegistry, Error, Request, Settings, errors, pattern, rows};

/// The mount table as it is stored, in one row: tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
struct MountTableRecord {
    #[prost(message, repeated, tag = "1")]
    mounts: Vec<MountRecord>,
    /// `auth/token/`, once it was tuned.
    #[prost(message, optional, tag = "2")]
    of_tokens: Option<MountRecord>,
}

/// One mount.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct MountRecord {
    /// With a slash at its end: `secret/`.
    #[prost(string, tag = "1")]
    pub(crate) path: String,
    /// The engine: `kv`.
    #[prost(string, tag = "2")]
    pub(crate) kind: String,
    /// 16 bytes, never reused: where its rows are.
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) id: Vec<u8>,
    /// What users call it where its path may change.
    #[prost(string, tag = "4")]
    pub(crate) accessor: String,
    /// For people.
    #[prost(string, tag = "5")]
    pub(crate) description: String,
    /// What clients ask about: `version` of a KV mount.
    #[prost(btree_map = "string, string", tag = "6")]
    pub(crate) options: BTreeMap<String, String>,
    /// 0: the system's.
    #[prost(uint64, tag = "7")]
    pub(crate) default_lease_ttl_ms: u64,
    /// 0: the system's.
    #[prost(uint64, tag = "8")]
    pub(crate) max_lease_ttl_ms: u64,
    /// `unauth` where everybody may see that it is there; else empty or `hidden`.
    #[prost(string, tag = "9")]
    pub(crate) listing_visibility: String,
    /// Keys of requests that audit shows in clear.
    #[prost(string, repeated, tag = "10")]
    pub(crate) audit_non_hmac_request_keys: Vec<String>,
    /// Keys of responses that audit shows in clear.
    #[prost(string, repeated, tag = "11")]
    pub(crate) audit_non_hmac_response_keys: Vec<String>,
    /// Headers that an engine would be given; kept for clients that ask for it back.
    #[prost(string, repeated, tag = "12")]
    pub(crate) passthrough_request_headers: Vec<String>,
    /// Headers that an engine could set; likewise.
    #[prost(string, repeated, tag = "13")]
    pub(crate) allowed_response_headers: Vec<String>,
    /// Kept for clients that ask for it back; every mount is replicated.
    #[prost(bool, tag = "14")]
    pub(crate) local: bool,
    /// Kept for clients that ask for it back; every value is sealed.
    #[prost(bool, tag = "15")]
    pub(crate) seal_wrap: bool,
    /// What kind of token an auth method's logins yield; empty: what it says itself.
    #[prost(string, tag = "16")]
    pub(crate) token_type: String,
    /// When failed logins lock a name out.
    #[prost(message, optional, tag = "17")]
    pub(crate) lock_out: Option<LockOutRecord>,
    /// The engine has not yet taken over all that it kept before its version changed: it serves nothing
    /// until then.
    #[prost(bool, tag = "18")]
    pub(crate) upgrading: bool,
    /// What the tokens of an auth method hang on: see `token/method.rs`.
    #[prost(bytes = "vec", tag = "19")]
    pub(crate) token_parent: Vec<u8>,
    /// Kept for clients that ask for it back; no cache here is ever stale.
    #[prost(bool, tag = "20")]
    pub(crate) force_no_cache: bool,
    /// Whether it was enabled as [`GENERIC`]. A tool that read another type back would mount it anew.
    #[prost(bool, tag = "21")]
    pub(crate) is_generic: bool,
}

/// The old name of `kv`.
pub(crate) const GENERIC: &str = "generic";

impl MountRecord {
    /// Its `type` in the table of mounts.
    pub(crate) fn shown_kind(&self) -> &str {
        if self.is_generic { GENERIC } else { &self.kind }
    }

    /// Whether it is there in every cluster and cannot be moved or disabled.
    pub(crate) fn is_built_in(&self) -> bool {
        self.id == CUBBYHOLE_ID
    }

    /// Whether it is an auth method's.
    pub(crate) fn is_auth(&self) -> bool {
        self.path.starts_with(AUTH_PREFIX)
    }

    /// Refuses texts that would take the others' place in the row of all mounts.
    pub(crate) fn check_sizes(&self) -> Result<(), Error> {
        let list = |texts: &[String]| -> usize { texts.iter().map(String::len).sum() };
        let options: usize =
            self.options.iter().map(|(name, value)| name.len() + value.len()).sum();
        let fields = [
            ("description", self.description.len()),
            ("options", options),
            ("audit_non_hmac_request_keys", list(&self.audit_non_hmac_request_keys)),
            ("audit_non_hmac_response_keys", list(&self.audit_non_hmac_response_keys)),
            ("passthrough_request_headers", list(&self.passthrough_request_headers)),
            ("allowed_response_headers", list(&self.allowed_response_headers)),
        ];
        match fields.into_iter().find(|(_, bytes)| *bytes > FIELD_BYTES_MAX) {
            Some((field, bytes)) => Err(Error::invalid(format!(
                "'{field}' of the mount has {bytes} bytes, the limit is {FIELD_BYTES_MAX}; shorten it"
            ))),
            None => Ok(()),
        }
    }

    /// Whether it is a KV mount of version 2.
    pub(crate) fn keeps_versions(&self) -> bool {
        self.kind == "kv" && self.options.get("version").is_some_and(|version| version == "2")
    }

    /// What its engine may know of it.
    pub(crate) fn view(&self, settings: &Settings) -> MountView {
        MountView {
            path: self.path.clone(),
            accessor: self.accessor.clone(),
            options: self.options.clone(),
            default_lease_ttl_ms: self.default_ttl_ms(settings),
            max_lease_ttl_ms: self.max_ttl_ms(settings),
        }
    }

    /// How long what it hands out lives where nobody says.
    pub(crate) fn default_ttl_ms(&self, settings: &Settings) -> u64 {
        or(self.default_lease_ttl_ms, settings.default_ttl_ms()).min(self.max_ttl_ms(settings))
    }

    /// How long that lives at the most.
    pub(crate) fn max_ttl_ms(&self, settings: &Settings) -> u64 {
        or(self.max_lease_ttl_ms, settings.max_ttl_ms())
    }

    /// The place of its rows. `MountTable::decode` has checked the length.
    pub(crate) fn id(&self) -> MountId {
        let id = self.id.as_slice().try_into().expect("a decoded mount's id has 16 bytes");
        MountId(id)
    }
}

fn or(own_ms: u64, system_ms: u64) -> u64 {
    if own_ms == 0 { system_ms } else { own_ms }
}

/// The table at one revision of its row.
pub(crate) struct MountTable {
    revision: u64,
    mounts: Vec<Arc<MountRecord>>,
    /// What the engine of each may know of it.
    views: Vec<Arc<MountView>>,
    of_tokens: Option<MountRecord>,
}

/// Where a path leads.
pub(crate) enum Target {
    /// To the core itself.
    System {
        /// Which of its routes.
        route: &'static CoreRoute,
        /// Whether the route serves the operation that was asked for.
        serves: bool,
        /// The whole path.
        path: String,
    },
    /// To an engine.
    Mount {
        /// Serves it.
        engine: Arc<dyn Engine>,
        /// Whose rows it may touch.
        mount: Arc<MountRecord>,
        /// What it may know of that.
        view: Arc<MountView>,
        /// Which of its routes serves the operation that was asked for, if any does.
        route: Option<&'static Route>,
        /// Relative to the mount.
        path: String,
    },
}

impl MountTable {
    fn new(revision: u64, record: MountTableRecord, settings: &Settings) -> Self {
        let MountTableRecord { mounts, of_tokens } = record;
        let views = mounts.iter().map(|mount| Arc::new(mount.view(settings))).collect();
        Self { revision, mounts: mounts.into_iter().map(Arc::new).collect(), views, of_tokens }
    }

    /// `auth/token/`. The core serves it and it has no rows, so it is none of [`Self::mounts`]; but it has
    /// lifetimes as they do.
    pub(crate) fn of_tokens(&self) -> &MountRecord {
        static UNTUNED: LazyLock<MountRecord> = LazyLock::new(|| BuiltIn::TOKEN.record());
        self.of_tokens.as_ref().unwrap_or(&UNTUNED)
    }

    /// What clients take for mounts: those that are, and the core's own three.
    pub(crate) fn listed(&self) -> impl Iterator<Item = &MountRecord> {
        static OWN: LazyLock<[MountRecord; 2]> =
            LazyLock::new(|| [BuiltIn::IDENTITY.record(), BuiltIn::SYSTEM.record()]);
        self.mounts().chain(OWN.iter()).chain([self.of_tokens()])
    }

    pub(crate) fn mounts(&self) -> impl Iterator<Item = &MountRecord> {
        self.mounts.iter().map(Arc::as_ref)
    }

    /// The mount at exactly this path, with its slash.
    pub(crate) fn get(&self, path: &str) -> Option<&Arc<MountRecord>> {
        self.mounts.iter().find(|mount| mount.path == path)
    }

    /// Path and type of the auth method with this accessor.
    pub(crate) fn by_accessor(&self, accessor: &str) -> Option<(&str, &str)> {
        if accessor == BuiltIn::TOKEN.accessor {
            return Some(("auth/token/", "token"));
        }
        let mut methods = self.mounts().filter(|mount| mount.is_auth());
        let method = methods.find(|mount| mount.accessor == accessor)?;
        Some((&method.path, &method.kind))
    }

    /// The mount with this id, wherever it is.
    pub(crate) fn by_id(&self, id: &[u8]) -> Option<&Arc<MountRecord>> {
        self.mounts.iter().find(|mount| mount.id == id)
    }

    /// A mount that is at, above or below `path`, so that nothing can be mounted there.
    pub(crate) fn conflict(&self, path: &str) -> Option<&MountRecord> {
        let mut mounts = self.mounts.iter().map(Arc::as_ref);
        mounts.find(|mount| path.starts_with(&mount.path) || mount.path.starts_with(path))
    }

    /// Writes the table with its mounts changed, all but those that are always there.
    pub(crate) fn rewrite(
        &self,
        tx: &mut Transaction,
        change: impl FnOnce(&mut Vec<MountRecord>),
    ) -> Result<(), Error> {
        let mut table = self.record();
        change(&mut table.mounts);
        if table.mounts.len() > MOUNTS_MAX {
            return Err(Error::invalid(format!(
                "a namespace has at most {MOUNTS_MAX} mounts; disable some"
            )));
        }
        write_table(tx, &table)
    }

    /// Writes the table with other settings of `auth/token/`.
    pub(crate) fn tune_tokens(
        &self,
        tx: &mut Transaction,
        tuned: MountRecord,
    ) -> Result<(), Error> {
        write_table(tx, &MountTableRecord { of_tokens: Some(tuned), ..self.record() })
    }

    fn record(&self) -> MountTableRecord {
        let mounts = self.mounts().filter(|mount| !mount.is_built_in()).cloned().collect();
        MountTableRecord { mounts, of_tokens: self.of_tokens.clone() }
    }

    /// The mount that serves `path`: the longest whose own path it begins with.
    pub(crate) fn find(&self, path: &str) -> Option<&Arc<MountRecord>> {
        self.find_with_view(path).map(|(mount, _)| mount)
    }

    fn find_with_view(&self, path: &str) -> Option<(&Arc<MountRecord>, &Arc<MountView>)> {
        let mounts = self.mounts.iter().zip(&self.views);
        let above = mounts.filter(|(mount, _)| path.starts_with(&mount.path));
        above.max_by_key(|(mount, _)| mount.path.len())
    }

    /// Where `path` leads.
    pub(crate) fn route(
        &self,
        path: &CanonicalPath,
        operation: Operation,
        engines: &EngineRegistry,
    ) -> Result<Target, Error> {
        let path = path.as_str();
        if routes::is_own(path) {
            let found = routes::find(path, operation).ok_or_else(|| errors::no_handler(path))?;
            let (route, serves) = match found {
                Found::Route(route) => (route, true),
                Found::OtherOperation(route) => (route, false),
            };
            if pattern::has_name_with_period(route.pattern, path) {
                return Err(errors::no_handler(path));
            }
            return Ok(Target::System { route, serves, path: path.to_owned() });
        }
        let found = self.find_with_view(path);
        let (mount, view) = found.ok_or_else(|| errors::no_handler(path))?;
        if mount.upgrading {
            return Err(errors::upgrading());
        }
        let engine = engines.of(mount)?;
        let path = &path[mount.path.len()..];
        let serves = |route: &&Route| {
            route.operations.contains(&operation) && pattern::matches(route.pattern, path)
        };
        Ok(Target::Mount {
            engine: engine.clone(),
            mount: mount.clone(),
            view: view.clone(),
            route: engine.routes(&mount.options).iter().find(serves),
            path: path.to_owned(),
        })
    }

    fn decode(row: Plain, settings: &Settings) -> Result<Self, Error> {
        let mut record = MountTableRecord::decode(row.value)
            .map_err(|error| Error::internal(format!("the mount table cannot be read: {error}")))?;
        if record.mounts.iter().chain(&record.of_tokens).any(|mount| mount.id.len() != 16) {
            return Err(Error::internal("a mount's id has the wrong length"));
        }
        record.mounts.push(cubbyhole());
        Ok(Self::new(row.revision, record, settings))
    }
}

impl Target {
    /// Where the operation must run.
    pub(crate) fn access(&self, operation: Operation) -> Access {
        match self {
            Self::System { route, serves: true, .. } => route.access(),
            Self::System { .. } => Access::Read,
            Self::Mount { engine, mount, path, .. } => {
                engine.access(&mount.options, operation, path)
            }
        }
    }

    /// Whether what a read of it answers is the same on every node.
    pub(crate) fn reads_anywhere(&self) -> bool {
        match self {
            Self::System { route, .. } => route.reads_anywhere(),
            Self::Mount { .. } => true,
        }
    }

    /// Whether it is about the cluster and no tenant's business.
    pub(crate) fn is_of_cluster(&self) -> bool {
        matches!(self, Self::System { route, .. } if route.is_of_cluster())
    }

    /// Whether only the node that was asked can serve it.
    pub(crate) fn is_for_this_node(&self) -> bool {
        matches!(self, Self::System { route, .. } if route.is_for_this_node())
    }

    /// Whether it has an effect that is no row.
    pub(crate) fn acts_outside(&self) -> bool {
        matches!(self, Self::System { route, .. } if route.acts_outside())
    }

    /// Whether the operation ends in a log entry of its own.
    pub(crate) fn writes_rows(&self, operation: Operation) -> bool {
        match self {
            Self::System { route, serves, .. } => *serves && route.writes_rows(),
            Self::Mount { .. } => self.access(operation) == Access::Write,
        }
    }

    /// Whether an engine answers from its rows alone, with no effect anywhere.
    pub(crate) fn only_reads_rows(&self, operation: Operation) -> bool {
        matches!(self, Self::Mount { .. }) && self.access(operation) == Access::Read
    }

    /// Whether the request is served without a token. `open`: whether the cluster lets anybody begin
    /// key ceremonies.
    pub(crate) fn needs_no_token(&self, request: &Request, open: bool) -> bool {
        match self {
            Self::System { route, serves, .. } => {
                *serves && route.needs_no_token(request.token.is_some(), open)
            }
            Self::Mount { route, .. } => route.is_some_and(|route| route.public),
        }
    }

    /// Whether writes to its path touch rows of their own, so that none waits for another.
    pub(crate) fn is_apart(&self) -> bool {
        match self {
            Self::System { route, .. } => route.is_apart(),
            Self::Mount { route, .. } => route.is_some_and(|route| route.apart),
        }
    }

    /// Whether it needs `sudo` beside the operation's own capability.
    pub(crate) fn needs_sudo(&self) -> bool {
        match self {
            Self::System { route, serves, .. } => *serves && route.sudo,
            Self::Mount { route, .. } => route.is_some_and(|route| route.sudo),
        }
    }

    /// The fields of a body that nothing reads. Clients repeat there what stands in the path, and send
    /// settings that their callers left out.
    pub(crate) fn ignored(&self, body: &[u8]) -> Vec<String> {
        let (pattern, bodies) = match self {
            Self::System { route, .. } => (route.pattern, route.bodies),
            Self::Mount { route: Some(route), .. } => (route.pattern, route.bodies),
            Self::Mount { route: None, .. } => return Vec::new(),
        };
        if body.is_empty() || bodies.is_empty() {
            return Vec::new();
        }
        let is_read = |name: &str| {
            bodies.iter().any(|body| body.reads(name)) || pattern::names(pattern, name)
        };
        // Values stay as they were sent: hardly any body has a field that nothing reads.
        let mut sent: BTreeMap<String, &RawValue> =
            serde_json::from_slice(body).unwrap_or_default();
        sent.retain(|name, value| !is_read(name) && !is_left_out(value));
        sent.into_keys().take(IGNORED_MAX).collect()
    }

    /// The route without any name in it.
    pub(crate) fn template(&self) -> Cow<'static, str> {
        match self {
            Self::System { route, .. } => route.pattern.into(),
            Self::Mount { engine, mount, path, .. } => {
                let mut routes = engine.routes(&mount.options).iter();
                let route = routes.find(|route| pattern::matches(route.pattern, path));
                let pattern = route.map_or("unknown", |route| route.pattern);
                format!("{}:{pattern}", engine.kind()).into()
            }
        }
    }
}

/// The decoded tables, one of each namespace that was asked for, kept by their rows' revisions. A
/// request asks for one with its own view, so that a follower never routes by an older table than the
/// data it reads.
pub(crate) struct MountCache {
    /// Bounded by [`TABLES_MAX`]; the root's is always there.
    newest: RwLock<BTreeMap<NamespaceId, Arc<MountTable>>>,
    settings: Settings,
}

impl MountCache {
    /// Reads the table at the newest revision this node has.
    pub(crate) fn open(barrier: &Arc<Barrier>, settings: Settings) -> Result<Self, Error> {
        let mut tx = barrier.transaction(barrier.ledger().view());
        let table = Arc::new(MountTable::decode(read_row(&mut tx)?, &settings)?);
        Ok(Self { newest: RwLock::new(BTreeMap::from([(NamespaceId::ROOT, table)])), settings })
    }

    /// The table of the namespace that the transaction is in, in its view; the row becomes a condition
    /// of the commit.
    pub(crate) fn at(&self, tx: &mut Transaction) -> Result<Arc<MountTable>, Error> {
        let revision = tx.revision_of(&rows::mounts()).map_err(errors::from_barrier)?;
        let newest = self.current_in(tx.namespace());
        let known = newest.as_ref().map_or(0, |newest| newest.revision);
        if let Some(newest) = newest.filter(|_| known == revision) {
            return Ok(newest);
        }
        let table = Arc::new(MountTable::decode(read_row(tx)?, &self.settings)?);
        if table.revision > known {
            let mut newest = self.newest.write().unwrap_or_else(PoisonError::into_inner);
            if newest.len() >= TABLES_MAX {
                newest.retain(|namespace, _| *namespace == NamespaceId::ROOT);
            }
            newest.insert(tx.namespace(), table.clone());
        }
        Ok(table)
    }

    /// The newest table of the root namespace that any request has seen: for what needs no authority.
    pub(crate) fn current(&self) -> Arc<MountTable> {
        self.current_in(NamespaceId::ROOT).expect("the root's table is never forgotten")
    }

    /// The same of any namespace; none where this node has not heard of it, or has forgotten it.
    pub(crate) fn current_in(&self, namespace: NamespaceId) -> Option<Arc<MountTable>> {
        self.newest.read().unwrap_or_else(PoisonError::into_inner).get(&namespace).cloned()
    }
}

/// Whether a field has the value that programs in Go give it by themselves.
fn is_left_out(value: &RawValue) -> bool {
    match serde_json::from_str(value.get()) {
        Ok(Value::Null | Value::Bool(false)) => true,
        Ok(Value::Number(number)) => number.as_f64() == Some(0.0),
        Ok(Value::String(text)) => text.is_empty(),
        Ok(Value::Array(values)) => values.is_empty(),
        Ok(Value::Object(fields)) => fields.is_empty(),
        Ok(Value::Bool(true)) | Err(_) => false,
    }
}

/// Writes the table of a new cluster or namespace: nothing but what is built in.
pub(crate) fn create_table(tx: &mut Transaction) -> Result<(), Error> {
    write_table(tx, &MountTableRecord::default())
}

impl MountRecord {
    /// A mount of this type with an id and accessor of its own, still without a path.
    pub(crate) fn make(ports: &Ports, kind: &str, auth: bool) -> Self {
        let class = if auth { "auth_" } else { "" };
        Self {
            kind: kind.into(),
            id: ports.random::<16>().to_vec(),
            accessor: format!("{class}{kind}_{}", hex::encode(ports.random::<4>())),
            ..Self::default()
        }
    }
}

/// What every token keeps to itself, in every cluster.
fn cubbyhole() -> MountRecord {
    MountRecord {
        path: "cubbyhole/".into(),
        kind: "cubbyhole".into(),
        id: CUBBYHOLE_ID.to_vec(),
        accessor: "cubbyhole_00000001".into(),
        description: "per-token private secret storage".into(),
        local: true,
        ..MountRecord::default()
    }
}

/// Whether mounts of this kind are anybody's to make.
pub(crate) fn is_mountable(kind: &str) -> bool {
    kind != cubbyhole().kind
}

/// Everything in cubbyholes.
pub(crate) fn cubbyhole_rows() -> conclave_barrier::Path {
    conclave_barrier::Path { segments: Vec::new(), ..cubbyholes() }
}

/// Where cubbyholes stand, each under its token's id.
pub(crate) fn cubbyholes() -> conclave_barrier::Path {
    conclave_barrier::Path {
        owner: Owner::Cluster,
        mount: MountId(CUBBYHOLE_ID),
        segments: vec!["tokens".to_owned()],
        flat: false,
    }
}

fn write_table(tx: &mut Transaction, table: &MountTableRecord) -> Result<(), Error> {
    tx.put(&rows::mounts(), table.encode_to_vec().into()).map_err(errors::from_barrier)
}

/// What the paths of auth methods begin with.
pub(crate) const AUTH_PREFIX: &str = "auth/";

/// All in one row.
const MOUNTS_MAX: usize = 2048;

/// The bytes that a mount may have in each field which its maker chooses.
const FIELD_BYTES_MAX: usize = 2048;

/// Ignored fields that a caller is told of.
const IGNORED_MAX: usize = 16;

/// Namespaces whose tables are kept.
const TABLES_MAX: usize = 1024;

const CUBBYHOLE_ID: [u8; 16] = *b"cubbyhole-mount\0";

fn read_row(tx: &mut Transaction) -> Result<Plain, Error> {
    let row = tx.get(&rows::mounts()).map_err(errors::from_barrier)?;
    row.ok_or_else(errors::not_initialized)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mount(path: &str) -> MountRecord {
        MountRecord { path: path.into(), id: vec![7; 16], ..MountRecord::default() }
    }

    /// The layout on disk: a change here hides every mount.
    #[test]
    fn golden_layout() {
        let mut record = mount("s/");
        record.kind = "kv".into();
        record.accessor = "a".into();
        record.description = "d".into();
        record.options.insert("version".into(), "2".into());
        let table = MountTableRecord { mounts: vec![record], of_tokens: None };
        assert_eq!(
            hex::encode(table.encode_to_vec()),
            "0a2e0a02732f12026b761a10070707070707070707070707070707072201612a0164320c0a0776657273696f\
             6e120132"
                .replace(' ', "")
        );
    }

    #[test]
    fn the_longest_mount_wins_and_prefixes_end_at_slashes() {
        let mounts = vec![mount("a/"), mount("a/b/"), mount("ab/")];
        let table =
            MountTable::new(1, MountTableRecord { mounts, of_tokens: None }, &Settings::default());
        let find = |path| table.find(path).map(|mount| mount.path.as_str());
        assert_eq!(find("a/x"), Some("a/"));
        assert_eq!(find("a/b/x"), Some("a/b/"));
        assert_eq!(find("a/bx"), Some("a/"));
        assert_eq!(find("ab/"), Some("ab/"));
        assert_eq!(find("a"), None);
        assert_eq!(find("abc/x"), None);
    }

    #[test]
    fn a_damaged_table_is_a_fault_and_no_panic() {
        let decode = |value: Vec<u8>| {
            MountTable::decode(Plain { value: value.into(), revision: 1 }, &Settings::default())
        };
        assert!(decode(vec![0xff; 4]).is_err());
        let short = MountRecord { id: vec![7; 15], ..mount("a/") };
        assert!(
            decode(MountTableRecord { mounts: vec![short], of_tokens: None }.encode_to_vec())
                .is_err()
        );
    }
}
