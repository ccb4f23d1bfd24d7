//! The individual rotations. The leader is killed during each, so it may or may not take effect,
//! but all nodes must agree.

use std::time::Duration;

use anyhow::{Context, ensure};
use futures::future::join;
use serde_json::{Value, json};

use super::load::{OLD_SECRET, TENANT, old_value};
use super::{SEALABLE, Scenario};
use crate::http::NodeClient;
use crate::response::ResponseExt;
use crate::time;
use crate::workloads::shares;

/// An operation on one kind of key.
#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    /// Rotates the keys that encrypt values, in all namespaces.
    DataKeys,
    /// Rotates the keys that encrypt paths, in all mounts.
    PathKeys,
    /// Rotates the path key of the mount that the tenant's clients use.
    MountPathKey,
    /// Replaces the root key and its shares.
    Rekey,
    /// Replaces the shares of a sealable namespace.
    NamespaceRekey,
    /// Seals and unseals that namespace.
    NamespaceSeal,
}

impl Step {
    pub(super) const ALL: [Self; 5] =
        [Self::DataKeys, Self::PathKeys, Self::Rekey, Self::NamespaceRekey, Self::NamespaceSeal];
}

impl Scenario {
    pub(super) async fn run(&mut self, step: Step) -> anyhow::Result<()> {
        match step {
            Step::DataKeys => self.rotate_data_keys().await,
            Step::PathKeys => self.rotate_path_keys("cluster", json!({})).await,
            Step::MountPathKey => {
                self.rotate_path_keys("mount", json!({"mount": format!("{TENANT}/secret")})).await
            }
            Step::Rekey => self.rekey().await,
            Step::NamespaceRekey => self.rekey_namespace().await,
            Step::NamespaceSeal => self.seal_namespace().await,
        }
    }

    /// Rotates several times, so that the kill interrupts one rotation.
    async fn rotate_data_keys(&mut self) -> anyhow::Result<()> {
        let before = self.term().await?;
        let rotate = async |nodes: Vec<NodeClient>| {
            let mut rotated = 0;
            for node in nodes.iter().cycle().take(ROTATIONS) {
                let response =
                    node.post("sys/rotate", &json!({})).await?.check(&[204, 503], "rotate")?;
                rotated += u64::from(response.status == 204);
            }
            anyhow::Ok(rotated)
        };
        let rotated = self.during_kill(120, rotate).await??;
        let after = self.term().await?;
        let expected = before + rotated..=before + ROTATIONS as u64;
        ensure!(expected.contains(&after), "term {before}, {rotated} rotations, then {after}");
        Ok(())
    }

    /// Starts a path-key rotation. Re-encryption continues during the following steps.
    async fn rotate_path_keys(&mut self, scope: &str, body: Value) -> anyhow::Result<()> {
        let path = "sys/rotate/names";
        let begin = async |nodes: Vec<NodeClient>| nodes[0].post(path, &body).await;
        let first = self.during_kill(1500, begin).await??.check(&[202, 503], path)?;
        // A client retries after an unknown outcome. That must not start a second rotation.
        let again = self.nodes[0].post(path, &body).await?.check(&[202, 400], path)?;
        ensure!(first.status == 503 || again.status == 400, "two path-key rotations ran at once");
        let running = self.agreed_field(path, "/data/scope").await?;
        ensure!(running == scope, "an acknowledged path-key rotation was lost");
        Ok(())
    }

    /// Kills the leader during the verification that activates the new shares.
    async fn rekey(&mut self) -> anyhow::Result<()> {
        let (path, old) = (self.seal.rekey, self.shares.clone());
        let term = self.term().await?;
        let new = shares::rekey(&self.nodes, path, &old, SHARES, true).await?;
        let verify =
            async |nodes: Vec<NodeClient>| shares::verify_rekey(&nodes, path, &new).await.is_ok();
        let acknowledged = self.during_kill(60, verify).await?;
        let replaced = self.is_replaced(&old, &new.shares).await?;
        ensure!(replaced || !acknowledged, "an acknowledged rekey was lost");
        self.shares = if replaced {
            new.shares
        } else {
            // The attempt was lost with the leader.
            let new = shares::rekey(&self.nodes, path, &old, SHARES, true).await?;
            shares::verify_rekey(&self.nodes, path, &new).await?;
            new.shares
        };
        self.old_shares = old;
        // A rekey adds a data key, which only the new root key can decrypt.
        ensure!(
            self.term().await? == term + 1,
            "the rekey did not add one data key to term {term}"
        );
        Ok(())
    }

    /// Whether the new shares unseal the node that was killed last. Fails unless exactly one of the
    /// two sets does.
    async fn is_replaced(&self, old: &[String], new: &[String]) -> anyhow::Result<bool> {
        let node = &self.nodes[self.killed];
        let operator = self.client.operator();
        operator.seal(&node.info.api.address).await?;
        let by_old = shares::unseal(node, old).await?;
        if by_old {
            operator.seal(&node.info.api.address).await?;
        }
        let by_new = shares::unseal(node, new).await?;
        ensure!(by_old != by_new, "unsealed by the old shares: {by_old}, by the new: {by_new}");
        if by_old {
            ensure!(shares::unseal(node, old).await?, "the old shares unsealed a node only once");
        }
        Ok(by_new)
    }

    /// Kills the leader during the verification that activates the namespace's new shares.
    async fn rekey_namespace(&mut self) -> anyhow::Result<()> {
        let path = &format!("sys/namespaces/{SEALABLE}/rotate/root");
        let old = self.namespace_shares.clone();
        let mut new = shares::rekey(&self.nodes, path, &old, SHARES, true).await?;
        let verify =
            async |nodes: Vec<NodeClient>| shares::verify_rekey(&nodes, path, &new).await.is_ok();
        let acknowledged = self.during_kill(60, verify).await?;
        if !self.unseals_namespace(&new.shares).await? {
            ensure!(!acknowledged, "an acknowledged namespace rekey was lost");
            ensure!(self.unseals_namespace(&old).await?, "no set of shares unseals the namespace");
            new = shares::rekey(&self.nodes, path, &old, SHARES, true).await?;
            shares::verify_rekey(&self.nodes, path, &new).await?;
        }
        ensure!(!self.unseals_namespace(&old).await?, "replaced shares unseal the namespace");
        ensure!(
            self.unseals_namespace(&new.shares).await?,
            "its new shares do not unseal the namespace"
        );
        self.namespace_shares = new.shares;
        Ok(())
    }

    /// Seals the namespace, and returns whether these shares unseal it.
    async fn unseals_namespace(&self, shares: &[String]) -> anyhow::Result<bool> {
        let [seal, unseal, status] = ["seal", "unseal", "seal-status"]
            .map(|step| format!("sys/namespaces/{SEALABLE}/{step}"));
        self.nodes[0].post(&seal, &json!({})).await?.check_ok(&seal)?;
        for (share, node) in shares.iter().zip(&self.nodes) {
            node.post(&unseal, &json!({"key": share})).await?.check(&[200, 400], &unseal)?;
        }
        Ok(self.agreed_field(&status, "/data/sealed").await? == false)
    }

    async fn seal_namespace(&mut self) -> anyhow::Result<()> {
        let (path, secret) =
            (format!("sys/namespaces/{SEALABLE}"), format!("{SEALABLE}/{OLD_SECRET}"));
        let (seal, unseal) = (format!("{path}/seal"), format!("{path}/unseal"));
        let shares = self.namespace_shares.clone();
        let seal_and_unseal = async |nodes: Vec<NodeClient>| {
            nodes[0].post(&seal, &json!({})).await?.check(&[204, 503], &seal)?;
            for (share, node) in shares.iter().zip(nodes.iter().cycle()) {
                node.post(&unseal, &json!({"key": share})).await?.check(&[200, 503], &unseal)?;
            }
            anyhow::Ok(())
        };
        self.during_kill(100, seal_and_unseal).await??;
        let is_sealed = self.agreed_field(&format!("{path}/seal-status"), "/data/sealed").await?;
        if is_sealed == true {
            for node in &self.nodes {
                node.get(&secret).await?.check(&[503], "a secret of a sealed namespace")?;
            }
            for share in &shares {
                self.nodes[0].post(&unseal, &json!({"key": share})).await?.check_ok(&unseal)?;
            }
        }
        ensure!(self.agreed_field(&secret, "/data/data").await? == old_value(), "{secret} changed");
        Ok(())
    }

    /// Runs `operation` on the followers, and kills the leader within `kill_ms_max`. Then restarts
    /// the killed node.
    async fn during_kill<T>(
        &mut self,
        kill_ms_max: u64,
        operation: impl AsyncFnOnce(Vec<NodeClient>) -> T,
    ) -> anyhow::Result<T> {
        let leader = self.cluster.leader(&self.client).await?;
        let others = (1..self.nodes.len()).map(|next| (leader + next) % self.nodes.len());
        let others = others.map(|node| self.nodes[node].clone()).collect();
        let delay = Duration::from_millis(self.seed.next() % kill_ms_max);
        let kill = async {
            time::sleep(delay).await;
            self.cluster.kill(leader).await
        };
        let (outcome, killed) = join(operation(others), kill).await;
        killed?;
        self.killed = leader;
        self.kills += 1;
        // Wait for a successor, or the restarted node would be elected again.
        self.cluster.leader(&self.client).await?;
        self.cluster.restart(leader)?;
        self.cluster.catch_up(&self.client, leader).await?;
        Ok(outcome)
    }

    /// The term of the active data key.
    async fn term(&self) -> anyhow::Result<u64> {
        self.agreed_field("sys/key-status", "/data/term").await?.as_u64().context("a term")
    }

    /// Reads a JSON field from every node, and checks that they agree.
    async fn agreed_field(&self, path: &str, pointer: &str) -> anyhow::Result<Value> {
        let mut values = Vec::new();
        for node in &self.nodes {
            values.push(node.get(path).await?.check_ok(path)?.field(pointer)?);
        }
        ensure!(values.windows(2).all(|two| two[0] == two[1]), "{path} {pointer}: {values:?}");
        values.pop().context("there is no node")
    }
}

const ROTATIONS: usize = 6;
/// The share count and the threshold.
const SHARES: (u8, u8) = (3, 2);
