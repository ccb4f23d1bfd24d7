//! The list of problems, which `conclave doctor` prints.

use std::time::Duration;

use conclave_routes::fields::DurationMs;
use conclave_routes::problems::{self as routes, DismissRequest, UndismissRequest};

use crate::{Error, Operator};

/// What is wrong in a namespace and those below it. The root namespace also has the problems of the
/// cluster and its nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Problems {
    /// Worst first, without those that are dismissed.
    pub problems: Vec<Problem>,
    /// Those that an operator has hidden for a time.
    pub dismissed: Vec<Problem>,
    /// The checks that could not run, so their problems may be missing.
    pub unchecked: Vec<Unchecked>,
    /// Whether the cluster is ready for real secrets. Only the root namespace gets it.
    pub ready_for_secrets: Option<bool>,
}

/// One entry of the list.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Problem {
    /// Its kind, such as `node_sealed`. Later servers may have more kinds.
    pub id: String,
    /// How urgent it is.
    pub severity: Severity,
    /// The node that has it. Empty if it is not a problem of one node.
    pub node: String,
    /// The path of its namespace, relative to the client's.
    pub namespace: String,
    /// The affected object, such as a schedule, a device or a role. It can be empty.
    pub subject: String,
    /// What is wrong.
    pub detail: String,
    /// What users notice, or what they risk.
    pub effect: String,
    /// When it began, or else when it was first seen, in RFC 3339.
    pub since: String,
    /// What to do about it.
    pub remedy: Remedy,
    /// Why it is hidden, if it is.
    pub dismissal: Option<Dismissal>,
}

/// How urgent a problem is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Severity {
    /// Users are affected now, or one more failure loses data.
    Critical,
    /// Users will be affected unless someone acts.
    Warning,
    /// Nothing fails, but the cluster is not ready for real secrets.
    Setup,
    /// A severity of a newer server.
    Unknown,
}

/// What an operator should do about a problem.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Remedy {
    /// What to do, in sentences.
    pub text: String,
    /// A command for a POSIX shell, if one can do it.
    pub command: Option<String>,
}

/// An operator's decision to hide a problem.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Dismissal {
    /// When the problem is listed again, in RFC 3339.
    pub until: String,
    /// Why it is acceptable.
    pub reason: String,
    /// The operator's display name.
    pub by: String,
}

/// A check that could not run.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Unchecked {
    /// What was not checked.
    pub check: String,
    /// The node that was not checked, if the check is about one.
    pub node: String,
    /// The path of its namespace, relative to the client's.
    pub namespace: String,
    /// Why it could not run.
    pub reason: String,
}

impl Operator {
    /// Lists the problems of the client's namespace. It needs `read` on `sys/problems`, and a
    /// cluster that can check the token.
    pub async fn problems(&self) -> Result<Problems, Error> {
        let list = self.client.logical().call_typed(&routes::LIST.call(&[], &())).await?;
        let unchecked = list.unchecked.into_iter().map(|unchecked| {
            let routes::Unchecked { check, node, namespace, reason } = unchecked;
            Unchecked { check, node, namespace, reason }
        });
        Ok(Problems {
            problems: list.problems.into_iter().map(Problem::new).collect(),
            dismissed: list.dismissed.into_iter().map(Problem::new).collect(),
            unchecked: unchecked.collect(),
            ready_for_secrets: list.ready_for_secrets,
        })
    }

    /// Hides a problem from [`problems`](Self::problems) for `ttl`.
    pub async fn dismiss_problem(
        &self,
        problem: &Problem,
        ttl: Duration,
        reason: &str,
    ) -> Result<(), Error> {
        let [id, subject, node, namespace] =
            [&problem.id, &problem.subject, &problem.node, &problem.namespace]
                .map(|text| Some(text.clone()));
        let ttl = Some(DurationMs(ttl.as_millis().try_into().unwrap_or(u64::MAX)));
        let request =
            DismissRequest { id, subject, node, namespace, ttl, reason: Some(reason.into()) };
        self.client.logical().call_typed(&routes::DISMISS.call(&[], &request)).await.map(drop)
    }

    /// Ends every dismissal of the problems with this ID.
    pub async fn undismiss_problems(&self, id: &str) -> Result<(), Error> {
        let request = UndismissRequest { id: Some(id.into()), ..UndismissRequest::default() };
        let call = routes::UNDISMISS.call(&[], &request);
        self.client.logical().call_typed(&call).await.map(drop)
    }
}

impl Problem {
    fn new(problem: routes::Problem) -> Self {
        let routes::Advice { text, command } = problem.remedy;
        let dismissal = |routes::Dismissal { until, reason, by }| Dismissal { until, reason, by };
        Self {
            id: problem.id,
            severity: match problem.severity {
                routes::Severity::Critical => Severity::Critical,
                routes::Severity::Warning => Severity::Warning,
                routes::Severity::Setup => Severity::Setup,
                routes::Severity::Unknown => Severity::Unknown,
            },
            node: problem.node,
            namespace: problem.namespace,
            subject: problem.subject,
            detail: problem.detail,
            effect: problem.effect,
            since: problem.since,
            remedy: Remedy { text, command: Some(command).filter(|it| !it.is_empty()) },
            dismissal: problem.dismissal.map(dismissal),
        }
    }
}
