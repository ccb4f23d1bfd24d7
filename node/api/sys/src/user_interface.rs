//! `sys/internal`: the effective ACL, version, feature flags and token count for user interfaces.

use std::collections::BTreeMap;

use conclave_kernel::authorization::ChildAccess;
use conclave_kernel::router::Context;
use conclave_kernel::{Error, Response, errors, rows, tokens};
use conclave_policy::MergedRule;
use serde::Serialize;
use serde_json::json;

use crate::API_VERSION;

/// The most tokens that a count scans.
const TOKENS_MAX: usize = 100_000;

#[derive(Serialize)]
struct RuleView {
    capabilities: Vec<&'static str>,
}

/// The caller's merged rules. A `+` does not make a rule a glob. A rule for a namespace newer than
/// its policy appears as a deny.
pub(crate) fn resultant_acl(cx: &mut Context<'_>) -> Result<Response, Error> {
    let reach =
        ChildAccess::new(cx.kernel, cx.caller()?.record.namespace()?, cx.acl().clone(), cx.tx)?;
    let view = |rule: &MergedRule| {
        let given = reach.capabilities(rule);
        let capabilities = if given.grants_any() { given.names() } else { vec!["deny"] };
        (rule.pattern.literal().to_owned(), RuleView { capabilities })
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

pub(crate) fn count_tokens(cx: &mut Context<'_>) -> Result<Response, Error> {
    let found = cx.tx.survey(&rows::tokens(), TOKENS_MAX).map_err(errors::from_barrier)?;
    if found.more {
        return Err(Error::invalid(format!(
            "cannot count more than {TOKENS_MAX} tokens; list their accessors instead"
        )));
    }
    let mut total = 0_u64;
    for hash in found.names.iter().filter_map(|name| rows::decode_hash(name)) {
        let Some(record) = tokens::load(cx.tx, &hash)? else { continue };
        let is_active = record.has_accessor() && tokens::is_valid(cx.tx, &record, cx.call.now_ms)?;
        total += u64::from(is_active);
    }
    Response::json(&json!({"counters": {"service_tokens": {"total": total}}}))
}
