//! Builds and sends requests. Each has the root token unless its method takes another.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use conclave_kernel::policy_store::{self, PolicyRecord};
use conclave_kernel::request::{Idempotency, PassCodes, ReadLevel, RequestNumber};
use conclave_kernel::testing::finish;
use conclave_kernel::transaction::update;
use conclave_kernel::{Error, ErrorCode, Operation, Request, Response, Token};
use conclave_policy::Policy;
use serde_json::{Value, json};

use super::{Bench, client_token, parsed, parsed_or_null};

impl Bench {
    /// Builds a request with a raw body.
    pub fn request(&self, operation: Operation, path: &str, body: &[u8]) -> Request {
        Request {
            id: "test".into(),
            operation,
            path: path.into(),
            namespace: String::new(),
            token: Some(Token::new(self.root_token.clone())),
            body: Bytes::copy_from_slice(body),
            query: BTreeMap::new(),
            client: None,
            headers: BTreeMap::new(),
            forwarded_from: String::new(),
            idempotency: None,
            read_level: ReadLevel::Linearizable,
            wrap: None,
            codes: PassCodes::default(),
            kv_mount: String::new(),
            time_limit: Duration::from_secs(90),
        }
    }

    /// Builds a request with a JSON body.
    pub fn json_request(&self, operation: Operation, path: &str, body: &Value) -> Request {
        self.request(operation, path, body.to_string().as_bytes())
    }

    /// Builds a request with query parameters and no body.
    pub fn query_request(
        &self,
        operation: Operation,
        path: &str,
        query: &[(&str, &str)],
    ) -> Request {
        let query = query.iter().map(|&(name, value)| (name.into(), value.into())).collect();
        Request { query, ..self.request(operation, path, b"") }
    }

    /// Builds a request with this token, or with none.
    pub fn request_as(
        &self,
        token: Option<&str>,
        operation: Operation,
        path: &str,
        body: &Value,
    ) -> Request {
        let token = token.map(|token| Token::new(token.to_owned()));
        Request { token, ..self.json_request(operation, path, body) }
    }

    /// Builds the request with number `sequence` in a session from [`Self::open_session`].
    pub fn session_request(
        &self,
        operation: Operation,
        path: &str,
        body: &Value,
        session: &Bytes,
        sequence: u64,
    ) -> Request {
        let number = RequestNumber { session: session.clone(), sequence, low_water: 0 };
        let idempotency = Some(Idempotency::Numbered(number));
        Request { idempotency, ..self.json_request(operation, path, body) }
    }

    /// Serves a request on the bench's node.
    pub fn send(&self, request: &Request) -> Result<Response, Error> {
        finish(self.core.execute(request))
    }

    /// Sends a request with this token. A read or a list is sent without the body.
    pub fn send_as(
        &self,
        token: &str,
        operation: Operation,
        path: &str,
        body: &Value,
    ) -> Result<Response, Error> {
        let mut request = self.request_as(Some(token), operation, path, body);
        if operation.reads() {
            request.body = Bytes::new();
        }
        self.send(&request)
    }

    /// Sends a read, and returns the whole response.
    pub fn get(&self, path: &str) -> Result<Response, Error> {
        self.get_as(&self.root_token, path)
    }

    /// [`Self::get`] with this token.
    pub fn get_as(&self, token: &str, path: &str) -> Result<Response, Error> {
        self.send_as(token, Operation::Read, path, &Value::Null)
    }

    /// Sends a write, and returns the whole response.
    pub fn post(&self, path: &str, body: &Value) -> Result<Response, Error> {
        self.post_as(&self.root_token, path, body)
    }

    /// [`Self::post`] with this token.
    pub fn post_as(&self, token: &str, path: &str, body: &Value) -> Result<Response, Error> {
        self.send_as(token, Operation::Write, path, body)
    }

    /// Sends a request, and returns its data or `null`.
    pub fn call(&self, operation: Operation, path: &str, body: &Value) -> Result<Value, Error> {
        Ok(parsed_or_null(self.send(&self.json_request(operation, path, body))?.data))
    }

    /// Sends a read, and returns its data.
    pub fn read(&self, path: &str) -> Result<Value, Error> {
        Ok(parsed(self.get(path)?.data))
    }

    /// [`Self::call`] for a write.
    pub fn write(&self, path: &str, body: &Value) -> Result<Value, Error> {
        self.call(Operation::Write, path, body)
    }

    /// [`Self::call`] for a delete.
    pub fn delete(&self, path: &str) -> Result<Value, Error> {
        self.call(Operation::Delete, path, &json!({}))
    }

    /// [`Self::call`] for a list.
    pub fn list(&self, path: &str) -> Result<Value, Error> {
        self.call(Operation::List, path, &json!({}))
    }

    /// The keys of a list. `NotFound` counts as an empty list.
    pub fn keys(&self, path: &str) -> Vec<String> {
        match self.list(path) {
            Ok(data) => serde_json::from_value(data["keys"].clone()).unwrap(),
            Err(error) => {
                assert_eq!(error.code, ErrorCode::NotFound);
                Vec::new()
            }
        }
    }

    /// Sends a write that creates an object, and returns the object's ID.
    pub fn create(&self, path: &str, body: &Value) -> String {
        self.write(path, body).unwrap()["id"].as_str().unwrap().to_owned()
    }

    /// The accessor of the auth method at `mount`.
    pub fn auth_accessor(&self, mount: &str) -> String {
        let mounts = self.read("sys/auth").unwrap();
        mounts[format!("{mount}/")]["accessor"].as_str().unwrap().to_owned()
    }

    /// Creates or replaces an ACL policy.
    pub fn write_policy(&self, name: &str, text: &str) {
        self.write(&format!("sys/policies/acl/{name}"), &json!({"policy": text})).unwrap();
    }

    /// Stores a policy in format 1. `namespace` is a path with its slash, or empty.
    pub fn write_old_policy(&self, namespace: &str, name: &str, text: &str) {
        let record = PolicyRecord { text: text.into(), ..PolicyRecord::default() };
        let policy = Policy::parse(name, text).unwrap();
        let write = update(&self.barrier, |tx, _| {
            if let Some(namespace) = self.kernel().namespaces.at(tx)?.get(namespace) {
                self.kernel().enter(tx, namespace.id()?)?;
            }
            policy_store::put(tx, name, record.clone(), &policy)
        });
        finish(write).unwrap();
    }

    /// Creates a child of the root token.
    pub fn create_token(&self, body: &Value) -> String {
        self.create_child(&self.root_token, body)
    }

    /// Creates a child of `parent`.
    pub fn create_child(&self, parent: &str, body: &Value) -> String {
        client_token(&self.token_auth(parent, body))
    }

    /// Like [`Self::create_child`], but returns the whole `auth`.
    pub fn token_auth(&self, parent: &str, body: &Value) -> Value {
        parsed(self.post_as(parent, "auth/token/create", body).unwrap().auth)
    }

    /// The data of a token's `lookup-self`. It consumes a use.
    pub fn lookup_self(&self, token: &str) -> Result<Value, Error> {
        Ok(parsed(self.get_as(token, "auth/token/lookup-self")?.data))
    }

    /// Whether [`Self::lookup_self`] succeeds.
    pub fn is_valid_token(&self, token: &str) -> bool {
        self.lookup_self(token).is_ok()
    }

    /// Opens a session of the root token, and returns its ID.
    pub fn open_session(&self) -> Bytes {
        let opened = self.write("sys/sessions/open", &json!({})).unwrap();
        hex::decode(opened["session"].as_str().unwrap()).unwrap().into()
    }

    /// Reads a path that issues a lease, and returns the lease's ID.
    pub fn issue_lease(&self, path: &str) -> String {
        self.issue_lease_as(&self.root_token, path)
    }

    /// [`Self::issue_lease`] with this token.
    pub fn issue_lease_as(&self, token: &str, path: &str) -> String {
        let lease_id = self.get_as(token, path).unwrap().lease_id;
        assert!(lease_id.starts_with(path), "{lease_id}");
        lease_id
    }

    /// Whether a lookup finds the lease.
    pub fn has_lease(&self, id: &str) -> bool {
        self.write("sys/leases/lookup", &json!({"lease_id": id})).is_ok()
    }
}
