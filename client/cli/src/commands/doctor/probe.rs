//! What the nodes report without a token, for a cluster that cannot serve its list of problems.

use std::collections::BTreeMap;
use std::time::Duration;

use conclave_routes::problems::{Finding, Kind, Problem, Problems, Remedy, Unchecked};
use conclave_routes::status::{HEALTH, Health};
use conclave_sdk::{Client, Operation};

use crate::api::Typed;
use crate::commands::monitor::sleep;
use crate::{Failure, Response};

/// The response of one configured node to `sys/health`.
pub(super) struct Probe {
    address: String,
    health: Result<Health, Failure>,
}

impl Probe {
    pub(super) async fn run(address: String, client: &Client) -> Self {
        let read = async {
            let query = BTreeMap::from([("tiebreakercode".into(), "200".into())]);
            let logical = client.logical();
            let response = logical.call_with_query(Operation::Read, HEALTH.pattern, &query, None);
            Ok(Typed::<Health>::new(Response::new(response.await?)?)?.data)
        };
        let health = tokio::select! {
            health = read => health,
            () = sleep(WAIT_MAX) => Err(Failure::Server("it did not respond in time".into())),
        };
        Self { address, health }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.health.as_ref().is_ok_and(|health| health.ready == Some(true))
    }

    fn findings(&self, health: &Health) -> Vec<Finding> {
        let remedy = Remedy::Unseal { address: self.address.clone() };
        let sealed = Finding::new(Kind::NodeSealed, "", "the node is sealed", remedy);
        Vec::from_iter((health.sealed && health.initialized).then_some(sealed))
    }
}

/// Why no node can serve the list, if that is certain. No token is sent then, because Vault counts
/// even a denied request as a use.
pub(super) fn obstacle(probes: &[Probe]) -> Option<String> {
    let obstacle = |probe: &Probe| match probe.health.as_ref().ok()? {
        health if health.causes.is_none() => Some(
            "the server is Vault, OpenBao or an early release of Conclave, which have no list of \
             problems",
        ),
        health if !health.initialized => Some("the node is not initialized"),
        health if health.sealed => Some("the node is sealed, so it cannot check a token"),
        _ => None,
    };
    let all: Vec<_> = probes.iter().map(obstacle).collect::<Option<_>>()?;
    all.first().map(ToString::to_string)
}

/// The problems that the nodes' health shows. `reason` says why the list is not available.
pub(super) fn problems(probes: &[Probe], reason: String) -> Problems {
    let mut list = Problems::default();
    for probe in probes {
        let node = probe.address.clone();
        match &probe.health {
            Ok(health) => {
                list.problems.extend(probe.findings(health).into_iter().map(|finding| Problem {
                    id: finding.kind.id().into(),
                    severity: finding.kind.severity(),
                    node: node.clone(),
                    subject: finding.subject,
                    detail: finding.detail,
                    effect: finding.kind.effect().into(),
                    remedy: finding.remedy.advice(""),
                    ..Problem::default()
                }));
            }
            Err(failure) => list.unchecked.push(Unchecked {
                check: "the node's health".into(),
                node,
                reason: failure.to_string(),
                ..Unchecked::default()
            }),
        }
    }
    list.problems.sort_by_key(|problem| problem.severity);
    let check = "other nodes, backups, keys and stored objects".into();
    list.unchecked.push(Unchecked { check, reason, ..Unchecked::default() });
    list
}

const WAIT_MAX: Duration = Duration::from_secs(5);
