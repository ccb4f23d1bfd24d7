//! Tenants that come and go, and answers that are told once.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_core::{ErrorCode, Operation};
use conclave_ports::Clock;
use futures::join;

use super::{CLIENTS, Client, Told, told};
use crate::cluster::Cluster;
use crate::invariants::Violation;
use crate::request::{Answer, Ask};

const GONE: &str = "a deleted namespace leaves no data";
const TOLD_ONCE: &str = "a response is unwrapped only once";

/// Makes and deletes namespaces, and has two nodes open one answer, until `end`.
pub(crate) async fn keep_tenants(cluster: Arc<Cluster>, seed: u64, end: Duration) {
    let mut client = Client::new(cluster.clone(), seed, CLIENTS + 1);
    while cluster.goes_on() && cluster.world.clock.elapsed() < end {
        let name = format!("tenant-{}", client.next_write);
        client.next_write += 1;
        client.come_and_go(&name).await;
        client.open_twice(&name).await;
        let pause = client.dice.duration(0, 400_000);
        cluster.world.clock.sleep(pause).await;
    }
}

impl Client {
    /// Nothing where a step was not acknowledged: the next tenant has another name.
    async fn come_and_go(&mut self, name: &str) -> Option<()> {
        let (namespace, secret) = (format!("sys/namespaces/{name}"), format!("{name}/kv/x"));
        self.change(Operation::Write, &namespace, "{}").await?;
        let mount = format!("{name}/sys/mounts/kv");
        self.change(Operation::Write, &mount, r#"{"type":"kv"}"#).await?;
        self.change(Operation::Write, &secret, r#"{"old":1}"#).await?;
        self.change(Operation::Delete, &namespace, "").await?;
        self.expect_nothing(&secret).await;
        self.change(Operation::Write, &namespace, "{}").await?;
        self.expect_nothing(&secret).await;
        self.change(Operation::Write, &mount, r#"{"type":"kv"}"#).await?;
        self.expect_nothing(&secret).await;
        self.change(Operation::Delete, &namespace, "").await?;
        self.cluster.world.count(|coverage| coverage.tenants += 1);
        Some(())
    }

    async fn change(&mut self, operation: Operation, path: &str, body: &str) -> Option<()> {
        match told(self.send(operation, path, body).await) {
            Told::Yes(_) => Some(()),
            Told::No(_) | Told::Unknown => None,
        }
    }

    async fn expect_nothing(&mut self, path: &str) {
        if let Some(Ok(_)) = self.send(Operation::Read, path, "").await {
            self.cluster.world.report(Violation::new(GONE, format!("{path} was read")));
        }
    }

    async fn open_twice(&mut self, name: &str) -> Option<()> {
        let body = Bytes::from(format!(r#"{{"of":"{name}"}}"#));
        let mut ask = self.asking(Operation::Write, "sys/wrapping/wrap", body);
        ask.wrap = true;
        let node = self.any_node();
        let Told::Yes(reply) = told(self.pass(node, ask).await) else { return None };
        let info: serde_json::Value = serde_json::from_slice(&reply.wrap_info?).ok()?;
        let mut ask = self.asking(Operation::Write, "sys/wrapping/unwrap", Bytes::new());
        info["token"].as_str()?.clone_into(&mut ask.token);
        let nodes = (self.any_node(), self.any_node());
        let (one, other) = join!(self.pass(nodes.0, ask.clone()), self.pass(nodes.1, ask));
        let is_told = |answer: &Option<Answer>| matches!(answer, Some(Ok(_)));
        let times = u64::from(is_told(&one)) + u64::from(is_told(&other));
        if times > 1 {
            let text =
                format!("response {name} was unwrapped on nodes {} and {}", nodes.0, nodes.1);
            self.cluster.world.report(Violation::new(TOLD_ONCE, text));
        }
        self.cluster.world.count(|coverage| coverage.unwraps += times);
        Some(())
    }

    /// Asks any node once.
    pub(super) async fn send(
        &mut self,
        operation: Operation,
        path: &str,
        body: &str,
    ) -> Option<Answer> {
        let ask = self.asking(operation, path, Bytes::copy_from_slice(body.as_bytes()));
        let node = self.any_node();
        let answer = self.pass(node, ask).await;
        if let Some(Err(refusal)) = &answer
            && refusal.code == ErrorCode::Internal
        {
            self.expect(refusal, path);
        }
        answer
    }

    fn asking(&self, operation: Operation, path: &str, body: Bytes) -> Ask {
        Ask { path: path.to_owned(), ..self.about(operation, "", body) }
    }

    async fn pass(&self, node: u64, ask: Ask) -> Option<Answer> {
        let asking = self.cluster.network.clone().ask(node, ask);
        self.cluster.within(super::PATIENCE, asking).await?
    }
}
