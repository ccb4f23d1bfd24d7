//! When a certificate expires.

use conclave_mount::fields::DurationMs;
use conclave_mount::{Context, Hint, format_duration};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::error::{Result, ensure};
use crate::fields::{self, TIME_MAX, given};
use crate::role::Role;

#[derive(Default, Deserialize, JsonSchema)]
pub(crate) struct Lifetime {
    /// The lifetime, such as `72h`. It is capped at the role's or the mount's maximum.
    #[schemars(transform = Hint::Essential(4))]
    ttl: Option<DurationMs>,
    /// The expiry time instead of `ttl`, such as `2030-01-31T12:00:00Z`.
    not_after: Option<String>,
}

impl Lifetime {
    /// Each field, and whether the request sets it.
    pub(crate) fn fields(&self) -> [(&'static str, bool); 2] {
        let has_ttl = self.ttl.is_some_and(|ttl| ttl.0 > 0);
        [("ttl", has_ttl), ("not_after", given(&self.not_after).is_some())]
    }

    /// The expiry time, and a warning if the request exceeds the maximum TTL.
    pub(super) fn end(
        &self,
        cx: &Context<'_>,
        now: u64,
        role: &Role,
    ) -> Result<(u64, Option<String>)> {
        let ttl = self.ttl.map_or(0, |ttl| ttl.0.div_ceil(1000));
        let mount = &cx.request.mount;
        let or = |value, fallback| if value == 0 { fallback } else { value };
        let max_ttl = or(role.max_ttl, mount.max_lease_ttl_ms / 1000);
        let asked = or(ttl, role.ttl);
        let granted = or(asked, mount.default_lease_ttl_ms / 1000).min(max_ttl);
        let is_fixed = !role.not_after.is_empty();
        if let Some(text) = is_fixed.then_some(&*role.not_after).or(given(&self.not_after)) {
            ensure!(ttl == 0, "ttl cannot be combined with not_after, in the request or the role");
            let end = fields::time(text, "not_after")?;
            ensure!(end > now, "not_after is in the past");
            let (fits, fault) = match &*role.not_after_bound {
                "" if role.max_ttl > 0 && !cx.emulates_vault() => {
                    (end - now <= max_ttl, "exceeds the role's max_ttl")
                }
                "ttl-limited" => (end - now <= granted, "exceeds the role's ttl"),
                bound => (bound != "forbid", "is forbidden"),
            };
            ensure!(
                is_fixed || fits,
                "not_after {fault}; a role with not_after_bound=permit allows it"
            );
            let warns = cx.emulates_vault() && role.max_ttl > 0 && end - now > max_ttl;
            return Ok((end, warns.then(|| "not_after exceeds the role's max_ttl".to_owned())));
        }
        let warning = (asked > max_ttl).then(|| {
            format!("the TTL was capped at the maximum of {}", format_duration(max_ttl * 1000))
        });
        Ok(((now + granted).min(TIME_MAX), warning))
    }
}
