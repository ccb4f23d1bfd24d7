//! A cluster with an auth method that accepts every login.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use conclave_kernel::testing::finish;
use conclave_kernel::{Error, ErrorCode, Operation, Token};
use conclave_mount::fields::{Object, StringList};
use conclave_mount::{Class, Engine, Login, MountOptions, Request, Response, Route, Storage};
use futures::future::BoxFuture;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Bench, client_token, parsed};
use crate::Core;

/// A [`Bench`] with that auth method, of type `gate`, mounted at `gate` and at `side`.
///
/// A login's body supplies its `groups`, `metadata` and `policies`.
pub struct LoginBench {
    bench: Bench,
    /// Serves the logins, so that the bench's own node sees them only through the log.
    pub login_node: Arc<Core>,
}

impl LoginBench {
    /// Initializes a cluster.
    pub fn new() -> Self {
        Self::on(Bench::new())
    }

    /// Adds the auth method to a bench.
    pub fn on(bench: Bench) -> Self {
        let bench = bench.with_engine(Arc::new(ClaimsAuth));
        let login_node = bench.peer();
        for path in ["sys/auth/gate", "sys/auth/side"] {
            let mount = bench.request(Operation::Write, path, br#"{"type":"gate"}"#);
            finish(login_node.execute(&mount)).unwrap();
        }
        Self { bench, login_node }
    }

    /// Logs in at `gate`, and returns the `auth`.
    pub fn log_in(&self, name: &str, claims: &Value) -> Value {
        self.log_in_at("gate", name, claims).unwrap()
    }

    /// Logs in at `mount`, and returns the `auth`.
    pub fn log_in_at(&self, mount: &str, name: &str, claims: &Value) -> Result<Value, Error> {
        let path = format!("auth/{mount}/login/{name}");
        let request = self.request_as(None, Operation::Write, &path, claims);
        Ok(parsed(finish(self.login_node.execute(&request))?.auth))
    }

    /// Creates the secret `secret/data/{path}` and a policy that may read it. Returns `name`.
    pub fn reader_policy(&self, name: &str, path: &str) -> String {
        let path = format!("secret/data/{path}");
        self.write(&path, &json!({"data": {}})).unwrap();
        self.write_policy(name, &format!("path \"{path}\" {{ capabilities = [\"read\"] }}"));
        name.to_owned()
    }

    /// Whether a login's token can read `secret/data/{path}`. The bench's node and a node with
    /// empty caches must agree.
    pub fn can_read(&self, auth: &Value, path: &str) -> bool {
        let mut request = self.request(Operation::Read, &format!("secret/data/{path}"), b"");
        request.token = Some(Token::new(client_token(auth)));
        let can_read = |core: &Core| match finish(core.execute(&request)) {
            Ok(_) => true,
            Err(error) => {
                assert_eq!(error.code, ErrorCode::PermissionDenied, "{path}");
                false
            }
        };
        let (here, there) = (can_read(&self.core), can_read(&self.peer()));
        assert_eq!(here, there, "the nodes disagree about {path}");
        here
    }
}

impl Deref for LoginBench {
    type Target = Bench;

    fn deref(&self) -> &Bench {
        &self.bench
    }
}

struct ClaimsAuth;

#[derive(Deserialize, Default)]
#[serde(default)]
struct Claims {
    /// Replaces the name in the path.
    name: Option<String>,
    /// Not trimmed, unlike `groups`.
    exact_groups: Vec<String>,
    groups: StringList,
    metadata: BTreeMap<String, String>,
    policies: StringList,
}

impl Engine for ClaimsAuth {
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
    ) -> BoxFuture<'a, Result<Response, Error>> {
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

/// The part of a policy rule that requires one approval from the group `leads`.
pub const CONTROL_GROUP: &str = r#"control_group = { factor "leads" { identity {
group_names = ["leads"]
approvals = 1 } } }"#;
