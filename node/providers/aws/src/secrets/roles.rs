//! Roles, which define the credentials to issue.

use conclave_mount::{Context, EngineError};
use conclave_provider::{List, Map, Seconds, Setting, require, settings};

settings! {
    pub(crate) struct Role, RoleRequest {
        /// `iam_user`, `assumed_role`, `federation_token` or `session_token`.
        credential_type: String = 1,
        /// The IAM roles that can be assumed.
        role_arns: List = 2,
        /// Managed policies to attach to a user, or to limit a session.
        policy_arns: List = 3,
        /// A JSON policy to attach to a user, or to limit a session.
        policy_document: String = 4,
        /// Groups that a user joins, or whose policies limit a session.
        iam_groups: List = 5,
        /// The tags of a user.
        iam_tags: Map = 6,
        /// The IAM path of a user. Defaults to `/`.
        user_path: String = 7,
        /// The policy that is a user's permissions boundary.
        permissions_boundary_arn: String = 8,
        /// The default TTL of STS credentials. Defaults to one hour.
        default_sts_ttl: Seconds = 9,
        /// The maximum TTL of STS credentials.
        max_sts_ttl: Seconds = 10,
        /// The session tags of an assumed role.
        session_tags: Map = 11,
        /// The external ID that an assumed role requires.
        external_id: String = 12,
        /// The MFA device of the mount's user, for session tokens and assumed roles.
        mfa_serial_number: String = 13,
    }
}

pub(crate) async fn write(mut cx: Context<'_>, body: RoleRequest) -> Result<(), EngineError> {
    let mut role: Role = cx.load(&cx.request.path)?.unwrap_or_default();
    role.update(body)?;
    role.check()?;
    cx.store(&cx.request.path, &role)
}

impl Role {
    /// The parsed `policy_document`.
    pub(crate) fn policy(&self) -> Result<Option<serde_json::Value>, EngineError> {
        let policy =
            serde_json::from_str(&self.policy_document).map(serde_json::Value::Object).ok();
        let is_valid = policy.is_some() || self.policy_document.is_empty();
        require!(is_valid, "'policy_document' is not a JSON object");
        Ok(policy)
    }

    fn check(&self) -> Result<(), EngineError> {
        let kind = self.credential_type.as_str();
        let kinds = ["iam_user", "assumed_role", "federation_token", "session_token"];
        require!(kinds.contains(&kind), "'credential_type' must be one of {}", kinds.join(", "));
        let [user, assumed, _, session] = kinds.map(|known| known == kind);
        for (field, is_unset, applies) in [
            ("role_arns", self.role_arns.is_empty(), assumed),
            ("policy_arns", self.policy_arns.is_empty(), !session),
            ("policy_document", self.policy()?.is_none(), !session),
            ("iam_groups", self.iam_groups.is_empty(), !session),
            ("iam_tags", self.iam_tags.0.is_empty(), user),
            ("user_path", self.user_path.is_empty(), user),
            ("permissions_boundary_arn", self.permissions_boundary_arn.is_empty(), user),
            ("default_sts_ttl", self.default_sts_ttl.0 == 0, !user),
            ("max_sts_ttl", self.max_sts_ttl.0 == 0, !user),
            ("session_tags", self.session_tags.0.is_empty(), assumed),
            ("external_id", self.external_id.is_empty(), assumed),
            ("mfa_serial_number", self.mfa_serial_number.is_empty(), assumed || session),
        ] {
            require!(is_unset || applies, "'{field}' does not apply to credential type {kind}");
        }
        let mut values = self.iam_tags.0.values().chain(self.session_tags.0.values());
        require!(!values.any(String::is_empty), "a tag needs a value");
        let path = &self.user_path;
        require!(
            path.is_empty() || path.starts_with('/') && path.ends_with('/'),
            "'user_path' must start and end with a slash"
        );
        require!(
            self.default_sts_ttl.0 <= self.max_sts_ttl.or(u64::MAX),
            "'default_sts_ttl' cannot be greater than 'max_sts_ttl'"
        );
        Ok(())
    }
}

/// Encodes tags as parameters of the query protocol.
pub(crate) fn tag_parameters(tags: &Map) -> Vec<(String, &str)> {
    let parameters = tags.0.iter().zip(1..).flat_map(|((key, value), n)| {
        [(format!("Tags.member.{n}.Key"), &**key), (format!("Tags.member.{n}.Value"), &**value)]
    });
    parameters.collect()
}
