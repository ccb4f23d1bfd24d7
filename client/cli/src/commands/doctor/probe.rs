//! What the nodes report without a token, for a cluster that cannot serve its list of problems.

use std::collections::BTreeMap;
use std::time::Duration;

use conclave_routes::problems::{Kind, Problem, Problems, Remedy, Scope, Unchecked, meaning};
use conclave_routes::status::{HEALTH, Health};
use conclave_sdk::{Client, Operation};

use crate::api::Typed;
use crate::commands::monitor::sleep;
use crate::{Failure, Response};

/// The response of one configured node to `sys/health`.
pub(super) struct Probe {
    address: String,
    /// The node's name, or else its address.
    node: String,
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
        let mut node = address.clone();
        if health.as_ref().is_ok_and(|it| it.causes.as_ref().is_some_and(|all| !all.is_empty())) {
            let operator = client.operator();
            tokio::select! {
                Ok(status) = operator.status(None) => node = status.node_name,
                () = sleep(WAIT_MAX) => {}
            }
        }
        Self { node: if node.is_empty() { address.clone() } else { node }, address, health }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.health.as_ref().is_ok_and(|health| health.ready == Some(true))
    }

    /// The problem that one of the node's causes stands for. `reason` describes all of them at once.
    fn problem(&self, health: &Health, cause: &str) -> Option<Problem> {
        let (scope, kind, remedy) = meaning(cause)?;
        // The reason mentions the seal only if an automatic one fails.
        let seal_fails = !health.reason.is_empty() && health.causes.iter().flatten().count() == 1;
        let remedy = match kind {
            Kind::NodeSealed if !seal_fails => Remedy::Unseal { address: self.address.clone() },
            _ => Remedy::Node(remedy),
        };
        Some(Problem {
            id: kind.id().into(),
            severity: kind.severity(),
            node: if scope == Scope::Node { self.node.clone() } else { String::new() },
            detail: match health.reason.as_str() {
                "" => format!("this node is {cause}"),
                reason => reason.into(),
            },
            effect: kind.effect().into(),
            remedy: remedy.advice(""),
            ..Problem::default()
        })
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
        health if health.sealed => {
            Some("a sealed or quarantined node cannot check a token; try another with -address")
        }
        _ => None,
    };
    let all: Vec<_> = probes.iter().map(obstacle).collect::<Option<_>>()?;
    all.first().map(ToString::to_string)
}

/// The problems that the nodes' health shows. `reason` says why the list is not available.
pub(super) fn problems(probes: &[Probe], reason: String) -> Problems {
    let mut list = Problems::default();
    for probe in probes {
        match &probe.health {
            Ok(health) => {
                let causes = health.causes.iter().flatten();
                list.problems.extend(causes.filter_map(|cause| probe.problem(health, cause)));
            }
            Err(failure) => list.unchecked.push(Unchecked {
                check: "the node's health".into(),
                node: probe.node.clone(),
                reason: failure.to_string(),
                ..Unchecked::default()
            }),
        }
    }
    let key = |problem: &Problem| (problem.severity, problem.id.clone(), problem.node.clone());
    list.problems.sort_by_key(key);
    list.problems.dedup_by_key(|problem| key(problem));
    let check = "other nodes, backups, keys and stored objects".into();
    list.unchecked.push(Unchecked { check, reason, ..Unchecked::default() });
    list
}

const WAIT_MAX: Duration = Duration::from_secs(5);
