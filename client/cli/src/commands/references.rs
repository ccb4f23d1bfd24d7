//! The flag `-references`, and the requests that resolve references in values.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use conclave_references::{Field, Resolver, Scope};
use conclave_sdk::{Client, Error, ErrorCode, Operation};
use conclave_workstation::Project;
use serde_json::{Map, Value};

use crate::failure::ApiFailure;
use crate::{Failure, hint, numbers};

#[derive(Debug, Args)]
pub(super) struct References {
    /// Resolve ${ref:PATH#KEY} in values, and allow references to this secret, to `FOLDER/*`, or
    /// only to `self`; can be repeated
    #[arg(long = "references", value_name = "PATH", value_delimiter = ',')]
    pub(super) allowed: Vec<String>,
}

impl References {
    /// What the flag and the project file allow; `None` if neither asks for resolution.
    pub(super) fn scope(&self, project: Option<&Project>) -> Result<Option<Scope>, Failure> {
        let all = [&self.allowed[..], project.map_or(&[][..], |it| &it.references)].concat();
        (!all.is_empty()).then(|| Scope::new(all)).transpose().map_err(Failure::local)
    }
}

/// The secrets that references have led to. Each is read once.
#[derive(Default)]
pub(super) struct Targets {
    pub(super) secrets: BTreeMap<String, Map<String, Value>>,
    /// The values that were inserted.
    pub(super) values: BTreeSet<String>,
}

enum Stop {
    Unread(String),
    Invalid(String),
}

impl From<String> for Stop {
    fn from(message: String) -> Self {
        Self::Invalid(message)
    }
}

impl Targets {
    /// Returns the `fields` of the secret at `path`, with all of them resolved or `only` one.
    pub(super) async fn resolve(
        &mut self,
        client: &Client,
        scope: &Scope,
        path: &str,
        fields: &Map<String, Value>,
        only: Option<&str>,
    ) -> Result<Map<String, Value>, Failure> {
        loop {
            match self.attempt(scope, path, fields, only) {
                Ok(resolved) => return Ok(resolved),
                Err(Stop::Invalid(message)) => return Err(Failure::local(message)),
                Err(Stop::Unread(target)) => {
                    let fields = Box::pin(read(client, &target)).await?;
                    self.secrets.insert(target, fields);
                }
            }
        }
    }

    fn attempt(
        &mut self,
        scope: &Scope,
        path: &str,
        fields: &Map<String, Value>,
        only: Option<&str>,
    ) -> Result<Map<String, Value>, Stop> {
        let mut lookup = |target: &str, key: &str| -> Result<_, Stop> {
            let secret = if target == path { Some(fields) } else { self.secrets.get(target) };
            Ok(secret.ok_or_else(|| Stop::Unread(target.into()))?.get(key).map(|value| {
                let text = numbers::to_env_value(value);
                self.values.insert(text.clone());
                if value.is_string() { Field::String(text) } else { Field::Verbatim(text) }
            }))
        };
        let (mut resolver, mut result) = (Resolver::new(scope, &mut lookup), fields.clone());
        for (key, value) in result.iter_mut().filter(|(key, _)| only.is_none_or(|it| it == *key)) {
            if let Value::String(text) = value {
                *text = resolver.resolve(path, key, text)?;
            }
        }
        Ok(result)
    }
}

/// A read from another engine could issue a credential.
async fn read(client: &Client, path: &str) -> Result<Map<String, Value>, Failure> {
    let failed = |error| read_failure(path, true, error);
    let mount = client.mount_of(path).await.map_err(failed)?;
    let not_kv = || Failure::local(format!("cannot refer to {path}, which is not a KV secret"));
    let version = mount.kv_version.ok_or_else(not_kv)?;
    let response = client.logical().call(Operation::Read, &mount.data_path(path), None).await;
    let data = numbers::parse(&response.map_err(failed)?.data).unwrap_or_default();
    let fields = if version == 2 { &data["data"] } else { &data };
    fields.as_object().cloned().ok_or_else(|| Failure::no_value(path))
}

/// The failure of reading a secret through the SDK.
pub(super) fn read_failure(path: &str, has_token: bool, error: Error) -> Failure {
    if error.code() == Some(ErrorCode::NotFound) {
        return Failure::no_value(path);
    }
    let (action, hint) = (format!("reading {path}"), hint::for_request(path, has_token, &error));
    let (operation, url) = (Operation::Read, path.to_owned());
    Failure::Api(Box::new(ApiFailure { action, operation, url, hint, error }))
}

/// A warning about the variables that have references, for a command that does not resolve them.
pub(super) fn unresolved<'a>(
    values: impl Iterator<Item = (&'a String, &'a str)>,
) -> Option<String> {
    let names =
        Vec::from_iter(values.filter(|it| conclave_references::occurs_in(it.1)).map(|it| it.0));
    (!names.is_empty())
        .then(|| format!("the references in {names:?} are not resolved without -references"))
}
