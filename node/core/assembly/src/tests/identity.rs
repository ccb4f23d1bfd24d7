//! Entities, groups and aliases, tested through a whole core.

mod access;
mod api;
mod inheritance;
mod large;
mod names;
mod replays;
mod revocation;
mod rows;
mod second_factors;

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_kernel::testing::finish;
use conclave_kernel::{Error, ErrorCode, Operation, Token};
use conclave_mount::fields::{Object, TextList};
use conclave_mount::{
    Class, Engine, EngineError, Login, MountOptions, Request, Response, Route, Storage,
};
use futures::future::BoxFuture;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::core::Core;
use crate::testing::{Bench, code};

struct Gate;

#[derive(Deserialize, Default)]
#[serde(default)]
struct Claims {
    /// Replaces the name in the path.
    name: Option<String>,
    /// Not trimmed, unlike `groups`.
    exact_groups: Vec<String>,
    groups: TextList,
    metadata: BTreeMap<String, String>,
    policies: TextList,
}

impl Engine for Gate {
    fn kind(&self) -> &'static str {
        "gate"
    }

    fn class(&self) -> Class {
        Class::Auth
    }

    fn routes(&self, _: &MountOptions) -> &'static [Route] {
        const ROUTES: &[Route] =
            &[Route::new("login/:name", &[Operation::Write], "Logs in.").public()];
        ROUTES
    }

    fn handle<'a>(
        &'a self,
        request: &'a Request,
        _: &'a mut dyn Storage,
    ) -> BoxFuture<'a, Result<Response, EngineError>> {
        Box::pin(async move {
            let Object(Claims { name, exact_groups, groups, metadata, policies }) =
                request.parse()?;
            let alias = name.unwrap_or_else(|| request.path.trim_start_matches("login/").into());
            let (groups, policies) = ([groups.0, exact_groups].concat(), policies.0);
            let login = Login { alias, groups, metadata, policies, ..Login::default() };
            Ok(Response { login: Some(Box::new(login)), ..Response::default() })
        })
    }
}

struct Town {
    bench: Bench,
    gate: Arc<Core>,
}

impl Town {
    /// With the method mounted at `gate` and `side`.
    fn new() -> Self {
        Self::on(Bench::new())
    }

    fn on(bench: Bench) -> Self {
        let bench = bench.with_method(Arc::new(Gate));
        let gate = bench.rival();
        let town = Self { bench, gate };
        for path in ["gate", "side"] {
            let path = format!("sys/auth/{path}");
            let mount = town.bench.request(Operation::Write, &path, br#"{"type":"gate"}"#);
            finish(town.gate.handle(&mount)).unwrap();
        }
        town
    }

    /// `auth` of a login at `gate`.
    fn log_in(&self, name: &str, claims: &Value) -> Value {
        self.log_in_at("gate", name, claims).unwrap()
    }

    fn log_in_at(&self, mount: &str, name: &str, claims: &Value) -> Result<Value, Error> {
        let path = format!("auth/{mount}/login/{name}");
        let body = claims.to_string();
        let mut request = self.bench.request(Operation::Write, &path, body.as_bytes());
        request.token = None;
        let answer = finish(self.gate.handle(&request))?;
        Ok(serde_json::from_slice(&answer.auth.unwrap()).unwrap())
    }

    fn accessor(&self, mount: &str) -> String {
        let mounts = self.bench.read("sys/auth").unwrap();
        mounts[format!("{mount}/")]["accessor"].as_str().unwrap().to_owned()
    }

    fn write(&self, path: &str, body: &Value) -> Result<Value, Error> {
        self.bench.write(path, body)
    }

    /// The id of what a write made.
    fn make(&self, path: &str, body: &Value) -> String {
        self.write(path, body).unwrap()["id"].as_str().unwrap().to_owned()
    }

    fn read(&self, path: &str) -> Value {
        self.bench.read(path).unwrap()
    }

    fn delete(&self, path: &str) {
        self.bench.call(Operation::Delete, path, &json!({})).unwrap();
    }

    fn list(&self, path: &str) -> Vec<String> {
        match self.bench.call(Operation::List, path, &json!({})) {
            Ok(data) => serde_json::from_value(data["keys"].clone()).unwrap(),
            Err(error) => {
                assert_eq!(error.code, ErrorCode::NotFound);
                Vec::new()
            }
        }
    }

    /// A policy that reads one secret, which is there, and its name.
    fn policy(&self, name: &str, path: &str) -> String {
        self.write(&format!("secret/data/{path}"), &json!({"data": {}})).unwrap();
        self.rules(name, &format!("path \"secret/data/{path}\" {{ capabilities = [\"read\"] }}"));
        name.to_owned()
    }

    fn rules(&self, name: &str, text: &str) {
        self.write(&format!("sys/policies/acl/{name}"), &json!({"policy": text})).unwrap();
    }

    /// Whether a token reads a secret, asked at two nodes. The second has never seen it.
    fn reads(&self, auth: &Value, path: &str) -> bool {
        let path = format!("secret/data/{path}");
        let ask = |core: &Core| {
            let mut request = self.bench.request(Operation::Read, &path, b"");
            request.token = Some(Token::new(token(auth)));
            match finish(core.handle(&request)) {
                Ok(_) => true,
                Err(error) => {
                    assert_eq!(error.code, ErrorCode::PermissionDenied, "{path}");
                    false
                }
            }
        };
        let (here, there) = (ask(&self.bench.core), ask(&self.bench.rival()));
        assert_eq!(here, there, "{path} is read at one node and not at the other");
        here
    }
}

fn token(auth: &Value) -> String {
    auth["client_token"].as_str().unwrap().to_owned()
}

fn entity(auth: &Value) -> String {
    auth["entity_id"].as_str().unwrap().to_owned()
}

fn refused(answer: Result<Value, Error>) {
    assert_eq!(code(answer), ErrorCode::InvalidRequest);
}
