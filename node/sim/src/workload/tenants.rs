//! The namespace and response wrapping workload.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_core::{ErrorCode, Operation};
use conclave_ports::Clock;
use futures::join;

use super::{CLIENTS, Client, RequestOutcome, classify};
use crate::cluster::Cluster;
use crate::invariants::Violation;
use crate::request::{ClientRequest, ClientResult};

const NO_DATA_LEFT: &str = "a deleted namespace leaves no data";
const UNWRAPPED_ONCE: &str = "a response is unwrapped only once";

/// Until `deadline`, creates and deletes namespaces, and unwraps one response on two nodes at once.
pub(crate) async fn run_tenants(cluster: Arc<Cluster>, seed: u64, deadline: Duration) {
    let mut client = Client::new(cluster.clone(), seed, CLIENTS + 1);
    while cluster.has_no_violation() && cluster.world.clock.elapsed() < deadline {
        let name = format!("tenant-{}", client.next_write);
        client.next_write += 1;
        client.cycle_namespace(&name).await;
        client.unwrap_twice(&name).await;
        let pause = client.rng.duration(0, 400_000);
        cluster.world.clock.sleep(pause).await;
    }
}

impl Client {
    /// Checks that a deleted namespace's secret does not reappear when it is created again. Stops
    /// at the first unacknowledged step, which is safe because names are not reused.
    async fn cycle_namespace(&mut self, name: &str) -> Option<()> {
        let (namespace, secret) = (format!("sys/namespaces/{name}"), format!("{name}/kv/x"));
        self.change(Operation::Write, &namespace, "{}").await?;
        let mount = format!("{name}/sys/mounts/kv");
        self.change(Operation::Write, &mount, r#"{"type":"kv"}"#).await?;
        self.change(Operation::Write, &secret, r#"{"old":1}"#).await?;
        self.change(Operation::Delete, &namespace, "").await?;
        self.expect_absent(&secret).await;
        self.change(Operation::Write, &namespace, "{}").await?;
        self.expect_absent(&secret).await;
        self.change(Operation::Write, &mount, r#"{"type":"kv"}"#).await?;
        self.expect_absent(&secret).await;
        self.change(Operation::Delete, &namespace, "").await?;
        self.cluster.world.count(|coverage| coverage.tenants += 1);
        Some(())
    }

    async fn change(&mut self, operation: Operation, path: &str, body: &str) -> Option<()> {
        match classify(self.send_to_any(operation, path, body).await) {
            RequestOutcome::Acknowledged(_) => Some(()),
            RequestOutcome::Rejected(_) | RequestOutcome::Unknown => None,
        }
    }

    async fn expect_absent(&mut self, path: &str) {
        if let Some(Ok(_)) = self.send_to_any(Operation::Read, path, "").await {
            self.cluster.world.report(Violation::new(NO_DATA_LEFT, format!("{path} was read")));
        }
    }

    async fn unwrap_twice(&mut self, name: &str) -> Option<()> {
        let body = Bytes::from(format!(r#"{{"of":"{name}"}}"#));
        let mut request = self.api_request(Operation::Write, "sys/wrapping/wrap", body);
        request.wrap = true;
        let node = self.any_node();
        let RequestOutcome::Acknowledged(reply) = classify(self.send_to(node, request).await)
        else {
            return None;
        };
        let info: serde_json::Value = serde_json::from_slice(&reply.wrap_info?).ok()?;
        let mut request = self.api_request(Operation::Write, "sys/wrapping/unwrap", Bytes::new());
        info["token"].as_str()?.clone_into(&mut request.token);
        let nodes = (self.any_node(), self.any_node());
        let (one, other) =
            join!(self.send_to(nodes.0, request.clone()), self.send_to(nodes.1, request));
        let succeeded = |response: &Option<ClientResult>| matches!(response, Some(Ok(_)));
        let times = u64::from(succeeded(&one)) + u64::from(succeeded(&other));
        if times > 1 {
            let detail =
                format!("response {name} was unwrapped on nodes {} and {}", nodes.0, nodes.1);
            self.cluster.world.report(Violation::new(UNWRAPPED_ONCE, detail));
        }
        self.cluster.world.count(|coverage| coverage.unwraps += times);
        Some(())
    }

    /// Sends a request to a random node, without retries.
    pub(super) async fn send_to_any(
        &mut self,
        operation: Operation,
        path: &str,
        body: &str,
    ) -> Option<ClientResult> {
        let request = self.api_request(operation, path, Bytes::copy_from_slice(body.as_bytes()));
        let node = self.any_node();
        let response = self.send_to(node, request).await;
        if let Some(Err(error)) = &response
            && error.code == ErrorCode::Internal
        {
            self.check_error(error, path);
        }
        response
    }

    fn api_request(&self, operation: Operation, path: &str, body: Bytes) -> ClientRequest {
        ClientRequest { path: path.to_owned(), ..self.secret_request(operation, "", body) }
    }

    async fn send_to(&self, node: u64, request: ClientRequest) -> Option<ClientResult> {
        let pending = self.cluster.network.clone().request(node, request);
        self.cluster.within(super::CLIENT_TIMEOUT, pending).await?
    }
}
