//! The individual rotations. The leader is killed during each, so it may or may not take effect,
//! but all nodes must agree.

use std::time::Duration;

use anyhow::{Context, ensure};
use futures::future::join;
use serde_json::{Value, json};

use super::load::{KEPT, TENANT, kept};
use super::{Rotation, SEALABLE};
use crate::security::Caller;
use crate::time;
use crate::workloads::shares;

/// An operation on one kind of key.
#[derive(Debug, Clone, Copy)]
pub(super) enum Turn {
    /// Rotates the keys that encrypt values, in all namespaces.
    DataKeys,
    /// Rotates the keys that encrypt paths, in all mounts.
    Names,
    /// Rotates the path key of the mount that the tenant's clients use.
    NamesOfMount,
    /// Replaces the root key and its shares.
    Shares,
    /// Replaces the shares of a sealable namespace.
    TenantShares,
    /// Seals and unseals that namespace.
    Tenant,
}

impl Turn {
    pub(super) const ALL: [Self; 5] =
        [Self::DataKeys, Self::Names, Self::Shares, Self::TenantShares, Self::Tenant];
}

impl Rotation {
    pub(super) async fn take(&mut self, turn: Turn) -> anyhow::Result<()> {
        match turn {
            Turn::DataKeys => self.rotate_data_keys().await,
            Turn::Names => self.begin_names("cluster", json!({})).await,
            Turn::NamesOfMount => {
                self.begin_names("mount", json!({"mount": format!("{TENANT}/secret")})).await
            }
            Turn::Shares => self.replace_shares().await,
            Turn::TenantShares => self.replace_tenant_shares().await,
            Turn::Tenant => self.seal_tenant().await,
        }
    }

    /// Rotates several times, so that the kill interrupts one rotation.
    async fn rotate_data_keys(&mut self) -> anyhow::Result<()> {
        let before = self.term().await?;
        let rotate = async |nodes: Vec<Caller>| {
            let mut rotated = 0;
            for node in nodes.iter().cycle().take(ROTATIONS) {
                let reply = node.post("sys/rotate", &json!({})).await?.is(&[204, 503], "rotate")?;
                rotated += u64::from(reply.status == 204);
            }
            anyhow::Ok(rotated)
        };
        let rotated = self.amid(120, rotate).await??;
        let after = self.term().await?;
        let right = before + rotated..=before + ROTATIONS as u64;
        ensure!(right.contains(&after), "term {before}, {rotated} rotations, then {after}");
        Ok(())
    }

    /// Starts a path-key rotation. Re-encryption continues during the following steps.
    async fn begin_names(&mut self, scope: &str, body: Value) -> anyhow::Result<()> {
        let path = "sys/rotate/names";
        let begin = async |nodes: Vec<Caller>| nodes[0].post(path, &body).await;
        let begun = self.amid(1500, begin).await??.is(&[202, 503], path)?;
        // A client retries after an unknown outcome. That must not start a second rotation.
        let again = self.nodes[0].post(path, &body).await?.is(&[202, 400], path)?;
        ensure!(begun.status == 503 || again.status == 400, "two name key rotations ran at once");
        let goes_on = self.everywhere(path, "/data/scope").await?;
        ensure!(goes_on == scope, "an acknowledged name key rotation was lost");
        Ok(())
    }

    /// Kills the leader during the verification that activates the new shares.
    async fn replace_shares(&mut self) -> anyhow::Result<()> {
        let (path, old) = (self.seal.rekey, self.shares.clone());
        let term = self.term().await?;
        let new = shares::make_new(&self.nodes, path, &old, SHARES, true).await?;
        let give_back =
            async |nodes: Vec<Caller>| shares::give_back(&nodes, path, &new).await.is_ok();
        let told = self.amid(60, give_back).await?;
        let replaced = self.is_replaced(&old, &new.shares).await?;
        ensure!(replaced || !told, "an acknowledged rekey was lost");
        self.shares = if replaced {
            new.shares
        } else {
            // The attempt was lost with the leader.
            let new = shares::make_new(&self.nodes, path, &old, SHARES, true).await?;
            shares::give_back(&self.nodes, path, &new).await?;
            new.shares
        };
        self.old_shares = old;
        // A rekey adds a data key, which only the new root key can decrypt.
        ensure!(self.term().await? == term + 1, "a root key brings one data key after {term}");
        Ok(())
    }

    /// Whether the new shares unseal the node that was killed last. Fails unless exactly one of the
    /// two sets does.
    async fn is_replaced(&self, old: &[String], new: &[String]) -> anyhow::Result<bool> {
        let node = &self.nodes[self.killed];
        let operator = self.client.operator();
        operator.seal(&node.door.node.api_addr).await?;
        let by_old = shares::open(node, old).await?;
        if by_old {
            operator.seal(&node.door.node.api_addr).await?;
        }
        let by_new = shares::open(node, new).await?;
        ensure!(by_old != by_new, "unsealed by the old shares: {by_old}, by the new: {by_new}");
        if by_old {
            ensure!(shares::open(node, old).await?, "the old shares unsealed a node only once");
        }
        Ok(by_new)
    }

    /// Kills the leader during the verification that activates the namespace's new shares.
    async fn replace_tenant_shares(&mut self) -> anyhow::Result<()> {
        let path = &format!("sys/namespaces/{SEALABLE}/rotate/root");
        let old = self.tenant_shares.clone();
        let mut new = shares::make_new(&self.nodes, path, &old, SHARES, true).await?;
        let give_back =
            async |nodes: Vec<Caller>| shares::give_back(&nodes, path, &new).await.is_ok();
        let told = self.amid(60, give_back).await?;
        if !self.opens_tenant(&new.shares).await? {
            ensure!(!told, "an acknowledged namespace rekey was lost");
            ensure!(self.opens_tenant(&old).await?, "no set of shares unseals the namespace");
            new = shares::make_new(&self.nodes, path, &old, SHARES, true).await?;
            shares::give_back(&self.nodes, path, &new).await?;
        }
        ensure!(!self.opens_tenant(&old).await?, "replaced shares unseal the namespace");
        ensure!(
            self.opens_tenant(&new.shares).await?,
            "its new shares do not unseal the namespace"
        );
        self.tenant_shares = new.shares;
        Ok(())
    }

    /// Seals the namespace, and returns whether these shares unseal it.
    async fn opens_tenant(&self, shares: &[String]) -> anyhow::Result<bool> {
        let [seal, unseal, status] = ["seal", "unseal", "seal-status"]
            .map(|step| format!("sys/namespaces/{SEALABLE}/{step}"));
        self.nodes[0].post(&seal, &json!({})).await?.done(&seal)?;
        for (share, node) in shares.iter().zip(&self.nodes) {
            node.post(&unseal, &json!({"key": share})).await?.is(&[200, 400], &unseal)?;
        }
        Ok(self.everywhere(&status, "/data/sealed").await? == false)
    }

    async fn seal_tenant(&mut self) -> anyhow::Result<()> {
        let (path, secret) = (format!("sys/namespaces/{SEALABLE}"), format!("{SEALABLE}/{KEPT}"));
        let (seal, unseal) = (format!("{path}/seal"), format!("{path}/unseal"));
        let shares = self.tenant_shares.clone();
        let seal_and_unseal = async |nodes: Vec<Caller>| {
            nodes[0].post(&seal, &json!({})).await?.is(&[204, 503], &seal)?;
            for (share, node) in shares.iter().zip(nodes.iter().cycle()) {
                node.post(&unseal, &json!({"key": share})).await?.is(&[200, 503], &unseal)?;
            }
            anyhow::Ok(())
        };
        self.amid(100, seal_and_unseal).await??;
        let is_sealed = self.everywhere(&format!("{path}/seal-status"), "/data/sealed").await?;
        if is_sealed == true {
            for node in &self.nodes {
                node.get(&secret).await?.is(&[503], "a secret of a sealed tenant")?;
            }
            for share in &shares {
                self.nodes[0].post(&unseal, &json!({"key": share})).await?.done(&unseal)?;
            }
        }
        ensure!(self.everywhere(&secret, "/data/data").await? == kept(), "{secret} changed");
        Ok(())
    }

    /// Runs `operation` on the followers, and kills the leader within `kill_ms_max`. Then restarts
    /// the killed node.
    async fn amid<T>(
        &mut self,
        kill_ms_max: u64,
        turn: impl AsyncFnOnce(Vec<Caller>) -> T,
    ) -> anyhow::Result<T> {
        let leader = self.cluster.leader(&self.client).await?;
        let others = (1..self.nodes.len()).map(|next| (leader + next) % self.nodes.len());
        let others = others.map(|place| self.nodes[place].clone()).collect();
        let delay = Duration::from_millis(self.seed.next() % kill_ms_max);
        let kill = async {
            time::pause(delay).await;
            self.cluster.kill(leader).await
        };
        let (taken, killed) = join(turn(others), kill).await;
        killed?;
        self.killed = leader;
        self.kills += 1;
        // Wait for a successor, or the restarted node would be elected again.
        self.cluster.leader(&self.client).await?;
        self.cluster.restart(leader)?;
        let index = self.cluster.committed(&self.client).await;
        self.cluster.wait_caught_up(&self.client, leader, index).await?;
        Ok(taken)
    }

    /// The term of the active data key.
    async fn term(&self) -> anyhow::Result<u64> {
        self.everywhere("sys/key-status", "/data/term").await?.as_u64().context("a term")
    }

    /// Reads a JSON field from every node, and checks that they agree.
    async fn everywhere(&self, path: &str, pointer: &str) -> anyhow::Result<Value> {
        let mut answers = Vec::new();
        for node in &self.nodes {
            answers.push(node.get(path).await?.done(path)?.at(pointer)?);
        }
        ensure!(answers.windows(2).all(|two| two[0] == two[1]), "{path} {pointer}: {answers:?}");
        answers.pop().context("there is no node")
    }
}

const ROTATIONS: usize = 6;
/// The share count and the threshold.
const SHARES: (u8, u8) = (3, 2);
