//! Docker Swarm's `docker.secretprovider/1.0` plugin protocol.
//!
//! A secret's labels name a path and a field. Anyone who can create a secret can set them, so
//! **only the agent's configuration decides which paths a service may read.**

use std::collections::BTreeMap;
use std::path::PathBuf;

use conclave_glob::matches_glob;
use conclave_sdk::{ErrorCode, Operation, TokenSource};
use data_encoding::BASE64;
use http::{Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tracing::{info, warn};

use crate::Error;
use crate::block::Block;
use crate::dependency::split_kv2;
use crate::files::Attributes;
use crate::listener::{self, Address, Handler, Listener, Request, Response};
use crate::time::Task;

/// The `docker_plugin` block.
pub(crate) struct Settings {
    socket: PathBuf,
    /// Patterns of service names, each with patterns of paths.
    services: Vec<(String, Vec<String>)>,
}

struct Provider {
    settings: Settings,
    tokens: TokenSource,
    /// By service, task and path, so that a task's user name and password belong together.
    leases: Mutex<BTreeMap<[String; 3], (Value, Task)>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct SecretRequest {
    secret_labels: Option<BTreeMap<String, String>>,
    service_name: String,
    #[serde(rename = "TaskID")]
    task_id: String,
}

impl Settings {
    pub(crate) fn parse(block: &mut Block) -> Result<Self, Error> {
        let services =
            block.labeled("service", |name, it| Ok((name.to_owned(), it.list("paths")?)))?;
        if services.is_empty() {
            return Err(block.error("at least one service block is required"));
        }
        Ok(Self { socket: block.path("socket")?.unwrap_or_else(|| SOCKET.into()), services })
    }

    /// The socket has mode 0600, because its callers are trusted to name the service.
    pub(crate) fn start(self, tokens: TokenSource) -> Result<Listener, Error> {
        let address = Address::Unix(self.socket.clone(), Attributes::default(), None);
        Listener::start(
            address,
            None,
            Provider { settings: self, tokens, leases: Mutex::default() },
        )
    }

    fn allows(&self, service: &str, path: &str) -> bool {
        let is_name = service.bytes().all(|it| it.is_ascii_alphanumeric() || b"_-.".contains(&it));
        let is_canonical = path.split('/').all(|segment| !matches!(segment, "" | "." | ".."));
        let rules = self.services.iter().filter(|(name, _)| matches_glob(name, service));
        let mut allowed = rules.flat_map(|(_, paths)| paths);
        !service.is_empty()
            && is_name
            && is_canonical
            && allowed.any(|allowed| matches_glob(&allowed.replace("{{service}}", service), path))
    }
}

impl Handler for Provider {
    fn body_bytes_max(&self) -> usize {
        4 << 20
    }

    async fn handle(&self, request: Request) -> Response {
        let (status, body) = match (request.method(), request.uri().path()) {
            (&Method::POST, "/Plugin.Activate") => {
                (StatusCode::OK, json!({"Implements": ["secretprovider"]}))
            }
            (&Method::POST, "/SecretProvider.GetSecret") => {
                // Without `DoNotReuse`, Swarm would give the value to other services unchecked.
                let body = match Box::pin(self.secret(request.body())).await {
                    Ok(value) => json!({"Value": BASE64.encode(&value), "DoNotReuse": true}),
                    Err(Error(message)) => {
                        warn!("Docker plugin: {message}");
                        json!({"Err": message})
                    }
                };
                (StatusCode::OK, body)
            }
            _ => (StatusCode::NOT_FOUND, json!({"Err": "unsupported method or path"})),
        };
        listener::response(status, "application/vnd.docker.plugins.v1.1+json", body.to_string())
    }
}

impl Provider {
    async fn secret(&self, body: &[u8]) -> Result<Vec<u8>, Error> {
        let fail = |message: &str| Error(message.to_owned());
        let request: SecretRequest =
            serde_json::from_slice(body).map_err(|_| fail("the request is malformed"))?;
        let label = |name: &str| request.secret_labels.as_ref()?.get(name).map(String::as_str);
        let path =
            label("conclave.path").ok_or_else(|| fail("the secret has no conclave.path label"))?;
        let service = &request.service_name;
        if !self.settings.allows(service, path) {
            return Err(Error(format!("service {service:?} may not read {path:?}")));
        }
        let data = self.read(&request, path).await.map_err(|error| {
            if error.code() == Some(ErrorCode::PermissionDenied) {
                self.tokens.check();
            }
            Error(format!("cannot read {path:?}: {error}"))
        })?;
        let value = match label("conclave.field") {
            Some(field) => data
                .get(field)
                .filter(|it| !it.is_null())
                .ok_or_else(|| Error(format!("{path:?} has no field {field:?}")))?,
            None => &data,
        };
        info!("Docker plugin: service {service:?} read {path:?}");
        Ok(value.as_str().map_or_else(|| value.to_string(), str::to_owned).into())
    }

    async fn read(
        &self,
        request: &SecretRequest,
        path: &str,
    ) -> Result<Value, conclave_sdk::Error> {
        let client = self.tokens.client().await?;
        if let Some((mount, name)) = split_kv2(&client, path).await? {
            // `data/` is always inserted, or a service named "data" could match every secret.
            let path = format!("{mount}/data/{name}");
            let response = client.logical().call(Operation::Read, &path, None).await?;
            return Ok(response.value()?["data"].clone());
        }
        let key = [request.service_name.clone(), request.task_id.clone(), path.to_owned()];
        let mut leases = self.leases.lock().await;
        leases.retain(|_, (_, renewal)| !renewal.is_finished());
        if let Some((data, _)) = leases.get(&key) {
            return Ok(data.clone());
        }
        if leases.len() >= LEASES_MAX {
            let message = format!("the plugin already renews {LEASES_MAX} leases");
            return Err(conclave_sdk::Error::Argument { message });
        }
        let response = client.logical().call(Operation::Read, path, None).await?;
        if let Ok(mut keeper) = client.keep(&response) {
            let renewal = async move {
                while !matches!(keeper.changed().await, conclave_sdk::Hold::Ended { .. }) {}
            };
            leases.insert(key, (response.value()?, Task::spawn(renewal)));
        }
        response.value()
    }
}

const SOCKET: &str = "/run/docker/plugins/conclave.sock";
const LEASES_MAX: usize = 100_000;
