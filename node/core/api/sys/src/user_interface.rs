//! `sys/internal`: the effective ACL, version, feature flags and token count for user interfaces.

use std::collections::BTreeMap;

use conclave_kernel::authorization::ChildAccess;
use conclave_kernel::endpoint::Context;
use conclave_kernel::{Error, Response, tokens};
use conclave_policy::MergedRule;
use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::API_VERSION;

#[derive(Serialize)]
struct RuleView {
    capabilities: Vec<&'static str>,
    #[serde(flatten)]
    constraints: Map<String, Value>,
}

/// The caller's merged rules. A `+` does not make a rule a glob. A rule for a namespace newer than
/// its policy appears as a deny.
pub(crate) fn resultant_acl(cx: &mut Context<'_>) -> Result<Response, Error> {
    let access =
        ChildAccess::new(cx.kernel, cx.caller()?.record.namespace()?, cx.acl().clone(), cx.tx)?;
    let view = |rule: &MergedRule| {
        let given = access.capabilities(rule);
        let capabilities = if given.grants_any() { given.names() } else { vec!["deny"] };
        let constraints = rule.grant.parameter_constraints();
        (rule.pattern.literal().to_owned(), RuleView { capabilities, constraints })
    };
    let (glob, exact): (Vec<_>, Vec<_>) =
        cx.acl().rules().iter().partition(|rule| rule.pattern.is_glob());
    let [glob, exact] =
        [glob, exact].map(|rules| rules.into_iter().map(view).collect::<BTreeMap<_, _>>());
    Response::json(&json!({
        "root": cx.acl().is_root(),
        "glob_paths": glob,
        "exact_paths": exact,
    }))
}

pub(crate) fn version(_: &mut Context<'_>) -> Result<Response, Error> {
    Response::json(&json!({"version": API_VERSION}))
}

pub(crate) fn feature_flags(_: &mut Context<'_>) -> Result<Response, Error> {
    Response::json(&json!({"feature_flags": []}))
}

pub(crate) async fn count_tokens(cx: &mut Context<'_>) -> Result<Response, Error> {
    let mut total = 0_u64;
    tokens::visit_all(&cx.kernel.barrier, cx.tx, cx.call.now_ms, |_, _, _| total += 1).await?;
    Response::json(&json!({"counters": {"service_tokens": {"total": total}}}))
}
