//! Test support for engines: in-memory storage, and a mount that runs one engine on it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures::FutureExt;
use serde_json::Value;

use crate::{
    Access, BodyFields, Caller, Computed, Engine, EngineError, Entry, ErrorCode, Kind, ListPage,
    MountView, Operation, Page, Request, Response, Rights, Storage, StorageError, Workers,
};

mod harness;
mod leasing_engine;

pub use harness::{Harness, block_on};
pub use leasing_engine::{ExternalSystem, LeasingEngine};

#[doc(hidden)]
pub use crate::deprecated::testing::*;

/// The initial time of a [`Mount`]: 2018-03-22T02:24:26.945Z.
pub const START_MS: u64 = 1_521_685_466_945;

/// In-memory rows, listed in the same order as in real storage.
#[derive(Default, Clone)]
pub struct MemoryStorage {
    /// The rows, by full path.
    pub rows: BTreeMap<String, Bytes>,
    /// The number of rows read.
    pub reads: usize,
    /// The number of rows written or deleted.
    pub writes: usize,
    /// The number of directories listed.
    pub lists: usize,
    /// The number of simulated restores.
    pub restores: u64,
}

impl Storage for MemoryStorage {
    fn epoch(&self) -> u64 {
        1 + self.restores
    }

    fn get(&mut self, path: &str) -> Result<Option<Entry>, StorageError> {
        self.reads += 1;
        check(path)?;
        let row = self.rows.get(path);
        Ok(row.map(|value| Entry { value: value.clone(), revision: 1 }))
    }

    fn put(&mut self, path: &str, value: Bytes) -> Result<(), StorageError> {
        self.writes += 1;
        check(path)?;
        if value.len() > VALUE_BYTES_MAX {
            return Err(StorageError::TooLarge { bytes: value.len(), bytes_max: VALUE_BYTES_MAX });
        }
        self.rows.insert(path.to_owned(), value);
        Ok(())
    }

    fn delete(&mut self, path: &str) -> Result<(), StorageError> {
        self.writes += 1;
        check(path)?;
        self.rows.remove(path);
        Ok(())
    }

    fn list(
        &mut self,
        path: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<ListPage, StorageError> {
        self.lists += 1;
        let prefix = if path.is_empty() { String::new() } else { format!("{path}/") };
        if !path.is_empty() {
            check(path)?;
        }
        let below = self.rows.range(prefix.clone()..).map(|(row, _)| row);
        let mut names: Vec<String> = Vec::new();
        for row in below.map_while(|row| row.strip_prefix(&prefix)) {
            names.push(match row.split_once('/') {
                Some((directory, _)) => format!("{directory}/"),
                None => row.to_owned(),
            });
        }
        names.sort();
        names.dedup();
        names.retain(|name| after.is_none_or(|after| name.as_str() > after));
        let more = names.len() > limit;
        names.truncate(limit);
        Ok(ListPage { names, more })
    }
}

fn check(path: &str) -> Result<(), StorageError> {
    let fits = |segment: &str| (1..=SEGMENT_BYTES_MAX).contains(&segment.len());
    match path.split('/').all(fits) {
        true => Ok(()),
        false => Err(StorageError::BadName("a segment is empty or too long".into())),
    }
}

/// A mount of a storage-only engine. Its clock advances one second with each request. As in the
/// core, writes are committed only if the engine returns `Ok`.
pub struct Mount<E> {
    /// The engine.
    pub engine: E,
    /// Its rows.
    pub rows: MemoryStorage,
    /// The mount's path and options.
    pub view: MountView,
    /// The caller of the next request.
    pub caller: Caller,
    /// The time of the next request.
    pub now_ms: u64,
}

impl<E: Engine> Mount<E> {
    /// An empty mount with these options; its caller may do everything.
    pub fn new(engine: E, options: &[(&str, &str)]) -> Self {
        let options = options.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        let view = MountView {
            path: "mount/".into(),
            accessor: "kind_1a2b3c4d".into(),
            options,
            default_lease_ttl_ms: 2_764_800_000,
            max_lease_ttl_ms: 2_764_800_000,
        };
        let caller = Caller {
            accessor: "accessor".into(),
            token_id: "token".into(),
            rights: Some(Arc::new(May(|_: Option<Operation>, _: &str| true))),
            ..Caller::default()
        };
        Self { engine, rows: MemoryStorage::default(), view, caller, now_ms: START_MS }
    }

    /// Sets the caller's display name.
    #[must_use]
    pub fn called_by(mut self, name: &str) -> Self {
        self.caller.display_name = name.into();
        self
    }

    /// A request of this mount's caller.
    pub fn request(
        &self,
        operation: Operation,
        path: &str,
        body: &[u8],
        query: &[(&str, &str)],
    ) -> Request {
        let query = query.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        let mut unique = [7; 16];
        unique[..8].copy_from_slice(&self.now_ms.to_be_bytes());
        Request {
            operation,
            path: path.to_owned(),
            body: Bytes::copy_from_slice(body),
            page: Page::of(&query).expect("a test's limit is a number"),
            query,
            now_ms: self.now_ms,
            unique,
            computed: Computed::default(),
            caller: self.caller.clone(),
            mount: Arc::new(self.view.clone()),
        }
    }

    /// Serves a request with a raw body.
    ///
    /// # Errors
    /// The engine's.
    ///
    /// # Panics
    /// If the engine's future is not ready at once, or if a read-only route writes.
    pub fn call_raw(
        &mut self,
        operation: Operation,
        path: &str,
        body: &[u8],
        query: &[(&str, &str)],
    ) -> Result<Response, EngineError> {
        let request = self.request(operation, path, body, query);
        self.now_ms += 1000;
        let mut rows = self.rows.clone();
        let response = self
            .engine
            .handle(&request, &mut rows)
            .now_or_never()
            .expect("a storage-only engine does not wait");
        let access = self.engine.access(&self.view.options, operation, path);
        let is_unchanged = rows.rows == self.rows.rows;
        assert!(access == Access::Write || is_unchanged, "a read of {path} wrote");
        if response.is_ok() {
            self.rows = rows;
        }
        response
    }

    /// Serves a request with a JSON body, and returns its `data`, or `null` if there is none.
    ///
    /// # Errors
    /// The engine's.
    ///
    /// # Panics
    /// As [`Mount::call_raw`], and if the response is not JSON.
    pub fn call(
        &mut self,
        operation: Operation,
        path: &str,
        body: &Value,
    ) -> Result<Value, EngineError> {
        self.call_raw(operation, path, body.to_string().as_bytes(), &[]).map(|r| json(&r))
    }

    /// Serves a GET with query parameters.
    ///
    /// # Errors
    /// The engine's.
    pub fn read(&mut self, path: &str, query: &[(&str, &str)]) -> Result<Value, EngineError> {
        self.call_raw(Operation::Read, path, b"", query).map(|response| json(&response))
    }

    /// Serves a POST.
    ///
    /// # Errors
    /// The engine's.
    pub fn write(&mut self, path: &str, body: &Value) -> Result<Value, EngineError> {
        self.call(Operation::Write, path, body)
    }

    /// The names that a LIST or SCAN returns, and whether more follow.
    ///
    /// # Errors
    /// The engine's.
    ///
    /// # Panics
    /// If the response has no `keys`.
    pub fn names(
        &mut self,
        operation: Operation,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<(Vec<String>, bool), EngineError> {
        let response = self.call_raw(operation, path, b"", query)?;
        let keys = json(&response)["keys"].clone();
        let keys = serde_json::from_value(keys).expect("a LIST response has keys");
        Ok((keys, response.has_more))
    }

    /// Calls [`Engine::exists`] for a write to `path`.
    ///
    /// # Errors
    /// The engine's.
    pub fn exists(&mut self, path: &str) -> Result<bool, EngineError> {
        let request = self.request(Operation::Write, path, b"{}", &[]);
        self.engine.exists(&request, &mut self.rows)
    }
}

/// Checks that a mount's route descriptions match the engine's behaviour:
///
/// - Every declared field is documented, and the handler parses it.
/// - The handler ignores undeclared fields.
/// - A route is marked `creates` exactly if [`Engine::exists`] is false on the empty mount.
///
/// # Panics
/// If they differ.
pub fn check_routes<E: Engine>(mount: &mut Mount<E>) {
    for route in mount.engine.routes(&mount.view.options) {
        let name = route.pattern;
        let undocumented: Vec<_> = route.bodies.iter().flat_map(BodyFields::undocumented).collect();
        assert_eq!(undocumented, [""; 0], "{name}");
        let path = sample_path(route.pattern);
        if route.operations.contains(&Operation::Write) {
            let creates = mount.exists(&path).is_ok_and(|exists| !exists);
            assert_eq!(creates, route.creates, "{name}");
        }
        let fields: Vec<_> = route.bodies.iter().flat_map(BodyFields::fields).collect();
        for operation in route.operations {
            if !matches!(operation, Operation::Write | Operation::Patch) || fields.is_empty() {
                continue;
            }
            let unknown = mount.call_raw(*operation, &path, &with_nonsense("no-field"), &[]);
            let misread = unknown.is_err_and(|error| names_the_field(&error, "no-field"));
            assert!(!misread, "{name} parses an undeclared field");
            for field in fields.iter().filter(|field| field.kind != Kind::Any) {
                let body = with_nonsense(field.name);
                let response = mount.call_raw(*operation, &path, &body, &[]);
                let read = response.is_err_and(|error| names_the_field(&error, field.name));
                assert!(read, "{name} does not read {}", field.name);
            }
        }
    }
}

/// A path that matches `pattern`.
pub fn sample_path(pattern: &str) -> String {
    let segment = |segment: &str| match segment.starts_with([':', '*']) {
        true => "x".to_owned(),
        false => segment.to_owned(),
    };
    pattern.split('/').map(segment).collect::<Vec<_>>().join("/")
}

/// A body in which `field` has a value that no field type accepts.
pub fn with_nonsense(field: &str) -> Vec<u8> {
    format!("{{\"{field}\":[[{{}}]]}}").into_bytes()
}

/// Whether `error` rejects the value of this field.
pub fn names_the_field(error: &EngineError, field: &str) -> bool {
    let message = error.message.as_str();
    error.code == ErrorCode::InvalidRequest
        && (message.starts_with("failed to parse JSON") || message.contains(&format!("'{field}'")))
}

fn json(response: &Response) -> Value {
    let data = response.data.as_ref();
    data.map_or(Value::Null, |data| serde_json::from_slice(data).expect("a response is JSON"))
}

/// [`Rights`] backed by a function of the operation and path. For the `create` capability, the
/// operation is `None`.
pub struct May<F>(pub F);

impl<F: Fn(Option<Operation>, &str) -> bool + Send + Sync> Rights for May<F> {
    fn may(&self, operation: Operation, path: &str) -> bool {
        self.0(Some(operation), path)
    }

    fn may_create(&self, path: &str) -> bool {
        self.0(None, path)
    }

    fn may_send(&self, path: &str, _fields: &[(&str, &str)]) -> bool {
        self.may(Operation::Write, path)
    }

    fn is_denied(&self, _path: &str) -> bool {
        false
    }

    fn are_parameters_ruled(&self, _path: &str) -> bool {
        false
    }
}

/// Runs work on the calling thread, for tests and the single-threaded simulation.
#[derive(Debug, Default)]
pub struct Inline;

impl Workers for Inline {
    fn start(&self, work: Box<dyn FnOnce() + Send>) -> bool {
        work();
        true
    }
}

/// Like [`Inline`], and counts the work items.
#[derive(Debug, Default)]
pub struct Counted(pub AtomicUsize);

impl Workers for Counted {
    fn start(&self, work: Box<dyn FnOnce() + Send>) -> bool {
        self.0.fetch_add(1, Ordering::Relaxed);
        Inline.start(work)
    }
}

/// Request bodies that give each of `fields` a value of each wrong type, and some malformed bodies.
/// Every string value in them contains [`CANARY`].
pub fn wrong_bodies(fields: &[&str]) -> Vec<String> {
    let huge = format!("1{}", "0".repeat(400));
    let mut values = vec!["null", "-1", "18446744073709551615", "1.5", "true", "[]", "{}", &huge]
        .into_iter()
        .map(str::to_owned)
        .collect::<Vec<_>>();
    values.extend([
        format!("\"{CANARY}\""),
        format!("[\"{CANARY}\"]"),
        format!("[[\"{CANARY}\"]]"),
        format!("{{\"{CANARY}\":\"{CANARY}\"}}"),
        format!("{{\"{CANARY}\":{{\"{CANARY}\":null}}}}"),
        format!("\"{}\"", CANARY.repeat(1000)),
    ]);
    let mut bodies = vec![format!("[\"{CANARY}\"]"), format!("\"{CANARY}\""), "{".into()];
    for field in fields {
        bodies.extend(values.iter().map(|value| format!("{{\"{field}\":{value}}}")));
        bodies.push(format!("{{\"{field}\":1,\"{field}\":\"{CANARY}\"}}"));
        bodies.push(format!("{{\"{field}\":\"{CANARY}"));
    }
    bodies
}

/// A marker that must not appear in any error.
pub const CANARY: &str = "canary-5d41402abc4b2a76";

const VALUE_BYTES_MAX: usize = (1 << 20) + (64 << 10) - 64;

const SEGMENT_BYTES_MAX: usize = 1023;
