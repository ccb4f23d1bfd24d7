//! Sends each request to Vault and to Conclave.

use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;

use anyhow::{Context, ensure};
use conclave_testkit::{Api, wait_for};
use serde_json::{Value, json};

use super::area::{Body, Mount};
use crate::differential::compare::Response;
use crate::differential::server::Server;

/// Errors with which Vault refuses any request for a moment: while it prepares a new KV mount, and
/// while another area's thread replaces a rate limit that covers all paths.
const NOT_STARTED: [&str; 2] = ["from non-versioned to versioned", "store is stopped"];

/// Serializes changes to mounts. Vault deadlocks if one is enabled while an auth method is tuned.
static MOUNT_CHANGES: Mutex<()> = Mutex::new(());

pub(super) struct Pair<'a> {
    pub(super) vault: Client<'a>,
    pub(super) conclave: Client<'a>,
}

pub(super) struct Client<'a> {
    api: &'a Api,
    /// Each `$name`, and its value as it appears inside a JSON string.
    variables: BTreeMap<String, String>,
}

impl<'a> Pair<'a> {
    pub(super) fn new(servers: &'a [Server; 2], variables: &[(&str, String)]) -> Self {
        let [vault, conclave] = servers.each_ref().map(|server| {
            let mut client = Client { api: &server.node.api, variables: BTreeMap::new() };
            variables.iter().for_each(|(name, value)| client.define(name, value));
            client
        });
        Self { vault, conclave }
    }

    pub(super) fn send(
        &self,
        method: &str,
        path: &str,
        body: &Body,
    ) -> anyhow::Result<[Response; 2]> {
        let is_timeout = |error: &io::Error| error.kind() == io::ErrorKind::WouldBlock;
        let vault = match self.vault.send(method, path, body) {
            // Some bodies make a handler of Vault panic, which closes the connection.
            Err(error) if !error.downcast_ref().is_some_and(is_timeout) => {
                Response { status: 500, body: json!({"errors": ["no response"]}) }
            }
            response => response.context("Vault does not respond")?,
        };
        Ok([vault, self.conclave.send(method, path, body)?])
    }

    /// Enables a mount, or replaces it with a new one, and sets it up.
    pub(super) fn mount(&mut self, mount: &Mount) -> anyhow::Result<()> {
        for client in [&mut self.vault, &mut self.conclave] {
            if let Some(switch) = mount.switch() {
                let mut body = mount.body.clone();
                body.entry("type").or_insert(mount.path.trim_start_matches("auth/").into());
                client.require("DELETE", &switch, &Body::new())?;
                client.require("POST", &switch, &body)?;
            }
            for setup in &mount.setup {
                let response = client.require("POST", &setup.path, &setup.body)?;
                let response = match response.is_null() && !setup.saves.is_empty() {
                    true => client.require("GET", &setup.path, &Body::new())?,
                    false => response,
                };
                for (name, pointer) in &setup.saves {
                    let value = response.pointer(pointer).and_then(Value::as_str);
                    client.define(
                        name,
                        value.with_context(|| format!("no {pointer} in {response}"))?,
                    );
                }
            }
        }
        Ok(())
    }
}

impl Client<'_> {
    /// Variables are replaced with their values in the request, and the reverse in the response.
    pub(super) fn send(&self, method: &str, path: &str, body: &Body) -> anyhow::Result<Response> {
        let body = if method == "POST" { serde_json::to_string(body)? } else { String::new() };
        let is_mount = ["sys/mounts", "sys/auth"].iter().any(|prefix| path.contains(prefix));
        let _guard = is_mount.then(|| MOUNT_CHANGES.lock());
        let response = wait_for(path, || {
            match self.api.send_raw(method, &self.fill(path), &[], self.fill(&body).as_bytes()) {
                Ok(reply) if NOT_STARTED.iter().any(|text| reply.text().contains(text)) => None,
                outcome => Some(outcome),
            }
        });
        let mut response = response.with_context(|| format!("{method} {path}"))?;
        let mut text = response.text().into_owned();
        for (name, value) in &self.variables {
            if value.len() < text.len() {
                text = text.replace(value, name);
            }
        }
        response.body = text.into();
        Ok(response.into())
    }

    fn require(&self, method: &str, path: &str, body: &Body) -> anyhow::Result<Value> {
        let Response { status, body } = self.send(method, path, body)?;
        ensure!(status < 300, "{method} {path}: {status} {body}");
        Ok(body)
    }

    /// In reverse order, so that `$key2` is replaced before `$key`.
    fn fill(&self, text: &str) -> String {
        let variables = self.variables.iter().rev().filter(|(name, _)| text.contains(*name));
        variables.fold(text.to_owned(), |text, (name, value)| text.replace(name, value))
    }

    fn define(&mut self, name: &str, value: &str) {
        let quoted = Value::from(value).to_string();
        self.variables.insert(format!("${name}"), quoted[1..quoted.len() - 1].to_owned());
    }
}

/// Describes two statuses unless they are alike. Conclave returns 204 for a response without data, and
/// 400 for bad input, where Vault may return 200 and 500.
pub(super) fn status_difference([vault, conclave]: &[Response; 2]) -> Option<String> {
    let class = |response: &Response| match response.status {
        200 if response.body.get("request_id").is_some() && response.body["data"].is_null() => 204,
        status => status,
    };
    let (theirs, ours) = (class(vault), class(conclave));
    let is_alike = theirs == ours || (theirs, ours) == (500, 400);
    (!is_alike).then(|| format!("Vault {}, Conclave {}", summary(vault), summary(conclave)))
}

pub(super) fn summary(response: &Response) -> String {
    let errors = response.body["errors"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let errors = errors.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ");
    let errors = errors.trim_start_matches("1 error occurred: * ");
    format!("{} {errors:.140}", response.status).trim_end().to_owned()
}
