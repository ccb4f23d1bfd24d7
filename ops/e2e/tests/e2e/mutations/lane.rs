//! A tenant's mount that reaches its server through a proxy, and runs one seed at a time.

use conclave_e2e::{Api, Cluster};
use conclave_testkit::{Slapd, wait_for};
use serde_json::{Value, json};

use crate::mutations::mutation::Mutation;
use crate::mutations::proxy::Proxy;
use crate::mutations::servers::{PASSWORD, Protocol, Servers};

pub(crate) struct Lane {
    api: Api,
    protocol: Protocol,
    /// The path of the mount, including its namespace.
    mount: String,
    config: Value,
    proxy: Proxy,
}

pub(crate) struct Outcome {
    pub(crate) was_mutated: bool,
    pub(crate) has_failed: bool,
}

impl Lane {
    /// The lanes of one protocol. They share a namespace, and use different nodes.
    pub(crate) fn all(cluster: &Cluster, servers: &Servers, protocol: Protocol) -> Vec<Self> {
        let namespace = format!("{protocol:?}").to_lowercase();
        cluster.api().post(&format!("sys/namespaces/{namespace}"), json!({}));
        let lane = |(index, node): (usize, &conclave_e2e::Node)| {
            let (api, proxy) = (node.api.clone(), Proxy::start(servers.port(protocol)));
            let (table, kind, mount) = match protocol {
                Protocol::Ldap => ("auth", "ldap", format!("{namespace}/auth/m{index}")),
                _ => ("mounts", "database", format!("{namespace}/m{index}")),
            };
            api.post(&format!("{namespace}/sys/{table}/m{index}"), json!({"type": kind}));
            let config = servers.config(protocol, proxy.port);
            if protocol == Protocol::Ldap {
                let lockout = json!({"user_lockout_config": {"lockout_disable": true}});
                api.post(&format!("{namespace}/sys/auth/m{index}/tune"), lockout);
            }
            let lane = Self { api, protocol, mount, config, proxy };
            assert!(lane.configure().unwrap().is_some(), "{} rejects its settings", lane.mount);
            if protocol != Protocol::Ldap {
                let role = json!({"db_name": "main", "creation_statements": protocol.creation()});
                lane.api.post(&format!("{}/roles/app", lane.mount), role);
            }
            lane
        };
        cluster.nodes.iter().enumerate().map(lane).collect()
    }

    /// Fails only if the node misbehaves. An error response is a correct outcome.
    pub(crate) fn run(&self, mutation: Mutation) -> Result<Outcome, String> {
        self.proxy.reset(Some(mutation));
        let has_failed = self.configure()?.is_none() || !self.exercise()?;
        Ok(Outcome { was_mutated: self.proxy.reset(None), has_failed })
    }

    pub(crate) fn wait_until_it_works(&self) {
        self.proxy.reset(None);
        wait_for(&format!("{} to work", self.mount), || self.exercise().unwrap().then_some(()));
    }

    /// Writing the settings discards pooled connections, so each seed starts with a handshake.
    fn configure(&self) -> Result<Option<Value>, String> {
        let path = if self.protocol == Protocol::Ldap { "config" } else { "config/main" };
        self.send("POST", &format!("{}/{path}", self.mount), self.config.clone())
    }

    /// Logs in, or issues and revokes a credential. Returns whether that succeeded.
    fn exercise(&self) -> Result<bool, String> {
        if self.protocol == Protocol::Ldap {
            let path = format!("{}/login/alice", self.mount);
            return Ok(self.send("POST", &path, json!({"password": Slapd::PASSWORD}))?.is_some());
        }
        let issued = self.send("GET", &format!("{}/creds/app", self.mount), Value::Null)?;
        let Some(issued) = issued else { return Ok(false) };
        let (namespace, _) = self.mount.split_once('/').unwrap();
        let lease = json!({"lease_id": issued["lease_id"], "sync": true});
        Ok(self.send("POST", &format!("{namespace}/sys/leases/revoke"), lease)?.is_some())
    }

    /// The body of a successful response.
    fn send(&self, method: &str, path: &str, body: Value) -> Result<Option<Value>, String> {
        let (status, response) = self.api.request(method, path, body);
        let text = response.to_string();
        if status == 0 || text.contains(PASSWORD) || text.contains(Slapd::PASSWORD) {
            return Err(format!("{method} {path} returned {status}: {text}"));
        }
        Ok((status < 300).then_some(response))
    }
}
