//! Token roles: the settings of tokens from `auth/token/create/:role`.

use conclave_mount::pattern::matches_glob;
use conclave_policy::fold::one_sigma;
use prost::Message;

use crate::policy_store::DEFAULT_POLICY;

/// A token role. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RoleRecord {
    /// The only policies that its tokens may have. If empty, the caller's policies are allowed.
    #[prost(string, repeated, tag = "1")]
    pub allowed_policies: Vec<String>,
    /// Policies its tokens must not have.
    #[prost(string, repeated, tag = "2")]
    pub disallowed_policies: Vec<String>,
    /// As `allowed_policies`, with globs.
    #[prost(string, repeated, tag = "3")]
    pub allowed_policies_glob: Vec<String>,
    /// As `disallowed_policies`, with globs.
    #[prost(string, repeated, tag = "4")]
    pub disallowed_policies_glob: Vec<String>,
    /// Whether its tokens are orphans.
    #[prost(bool, tag = "5")]
    pub orphan: bool,
    /// Whether its tokens are non-renewable.
    #[prost(bool, tag = "6")]
    pub fixed: bool,
    /// Appended to its tokens' creation path, so that they can be revoked by prefix.
    #[prost(string, tag = "7")]
    pub path_suffix: String,
    /// A limit on the total lifetime that no renewal exceeds; 0 for none.
    #[prost(uint64, tag = "8")]
    pub explicit_max_ttl_ms: u64,
    /// The TTL of each renewal of a periodic token; 0 if not periodic.
    #[prost(uint64, tag = "9")]
    pub period_ms: u64,
    /// The use limit; 0 for unlimited.
    #[prost(uint64, tag = "10")]
    pub num_uses: u64,
    /// The allowed client networks; empty for all.
    #[prost(string, repeated, tag = "11")]
    pub bound_cidrs: Vec<String>,
    /// Whether its tokens omit the `default` policy.
    #[prost(bool, tag = "12")]
    pub no_default_policy: bool,
    /// The token type: `default-service` (if empty), `service`, `default-batch` or `batch`.
    #[prost(string, tag = "13")]
    pub kind: String,
    /// Names of entity aliases its tokens may carry.
    #[prost(string, repeated, tag = "14")]
    pub allowed_entity_aliases: Vec<String>,
}

impl RoleRecord {
    /// Whether it has any policy lists. Without them, it grants only what the caller could.
    pub fn names_policies(&self) -> bool {
        self.allows_by_name()
            || !self.disallowed_policies.is_empty()
            || !self.disallowed_policies_glob.is_empty()
    }

    /// Whether it lists the policies that its tokens may have.
    pub fn allows_by_name(&self) -> bool {
        !self.allowed_policies.is_empty() || !self.allowed_policies_glob.is_empty()
    }

    /// Whether the allow lists are empty or match the policy.
    pub fn allows(&self, policy: &str) -> bool {
        !self.allows_by_name()
            || policy == DEFAULT_POLICY
            || is_among(&self.allowed_policies, &self.allowed_policies_glob, policy)
    }

    /// Whether its tokens must not have the policy.
    pub fn disallows(&self, policy: &str) -> bool {
        let mut globs = self.disallowed_policies_glob.iter();
        self.disallowed_policies.iter().any(|name| name == policy)
            || globs.any(|glob| matches_glob(&one_sigma(glob), &one_sigma(policy)))
    }

    /// Whether the role can grant the policy to a new token.
    pub fn grants(&self, policy: &str) -> bool {
        let is_withheld = self.no_default_policy && policy == DEFAULT_POLICY;
        self.allows(policy) && !self.disallows(policy) && !is_withheld
    }

    /// Whether its tokens may use this case-folded entity alias.
    pub fn allows_alias(&self, alias: &str) -> bool {
        is_among(&[], &self.allowed_entity_aliases, alias)
    }
}

fn is_among(names: &[String], globs: &[String], text: &str) -> bool {
    names.iter().any(|name| name == text) || globs.iter().any(|glob| matches_glob(glob, text))
}
