//! Roles, which define the credentials to issue.

use conclave_mount::internal::Meaning;
use conclave_mount::{Context, EngineError, Hint, Json, Response};
use conclave_provider::{List, Map, Seconds, Setting, View, read_row, require, settings, warned};

settings! {
    pub(crate) struct Role, RoleRequest {
        /// `iam_user`, `assumed_role`, `federation_token` or `session_token`.
        #[schemars(transform = Hint::Essential(1), transform = Meaning::Other)]
        #[schemars(transform = Hint::OneOf(&[
            "iam_user", "assumed_role", "federation_token", "session_token",
        ]))]
        credential_type: String = 1,
        /// The IAM roles that can be assumed.
        #[schemars(transform = Hint::Essential(2), transform = Meaning::Other)]
        role_arns: List = 2,
        /// Managed policies to attach to a user, or to limit a session.
        #[schemars(transform = Hint::Essential(3), transform = Meaning::Other)]
        policy_arns: List = 3,
        /// A JSON policy to attach to a user, or to limit a session.
        #[schemars(transform = Hint::Essential(4), transform = Hint::Multiline)]
        #[schemars(transform = Meaning::Other)]
        policy_document: String = 4,
        /// Groups that a user joins, or whose policies limit a session.
        #[schemars(transform = Meaning::Other)]
        iam_groups: List = 5,
        /// The tags of a user.
        #[schemars(transform = Meaning::Other)]
        iam_tags: Map = 6,
        /// The IAM path of a user. Defaults to `/`.
        #[schemars(transform = Meaning::Other)]
        user_path: String = 7,
        /// The policy that is a user's permissions boundary.
        #[schemars(transform = Meaning::Other)]
        permissions_boundary_arn: String = 8,
        /// The default TTL of STS credentials. Defaults to one hour.
        #[schemars(transform = Meaning::Limit)]
        default_sts_ttl: Seconds = 9,
        /// The maximum TTL of STS credentials.
        #[schemars(transform = Meaning::Limit)]
        max_sts_ttl: Seconds = 10,
        /// The session tags of an assumed role.
        #[schemars(transform = Meaning::Other)]
        session_tags: Map = 11,
        /// The external ID that an assumed role requires.
        #[schemars(transform = Meaning::Other)]
        external_id: String = 12,
        /// The MFA device of the mount's user, for session tokens and assumed roles.
        #[schemars(transform = Meaning::Other)]
        mfa_serial_number: String = 13,
    }
    secret {
        /// Deprecated; use `role_arns` or `policy_arns`.
        #[schemars(transform = Hint::Deprecated, transform = Meaning::Other)]
        arn: String = 14,
        /// Deprecated; use `policy_document`.
        #[schemars(transform = Hint::Deprecated, transform = Meaning::Other)]
        policy: String = 15,
    }
    state {
        /// Whether an `iam_user` role issues federation tokens at `sts/`, as one with `policy` does.
        #[serde(skip)]
        also_federates: bool = 16,
    }
}

pub(crate) async fn read(cx: Context<'_>) -> Result<Json<View<Role>>, EngineError> {
    let Json(role) = read_row::<Role>(cx).await?;
    let kind = if role.also_federates { USER_OR_FEDERATION } else { &role.credential_type };
    Ok(Json(View::of(&role).with("credential_type", kind)))
}

pub(crate) async fn write(mut cx: Context<'_>, body: RoleRequest) -> Result<Response, EngineError> {
    let mut role: Role = cx.load(&cx.request.path)?.unwrap_or_default();
    let sets_type = body.credential_type.as_ref().is_some_and(|kind| !kind.is_empty());
    role.update(body)?;
    role.also_federates &= !sets_type;
    let mut warnings = Vec::new();
    if !role.arn.is_empty() || !role.policy.is_empty() {
        require!(
            !sets_type,
            "the deprecated 'arn' and 'policy' cannot be combined with 'credential_type'"
        );
        role.apply_deprecated_fields()?;
        warnings
            .push("'arn' and 'policy' are deprecated; use 'credential_type' and its fields".into());
    }
    if role.credential_type == USER_OR_FEDERATION {
        (role.credential_type, role.also_federates) = ("iam_user".into(), true);
    }
    role.check()?;
    role.policy_document = compact(&role.policy_document);
    warnings.extend(role.warnings());
    cx.store(&cx.request.path, &role).map(|()| warned(warnings))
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

    /// `arn` or `policy` decides the credential type, and replaces the role's permissions.
    fn apply_deprecated_fields(&mut self) -> Result<(), EngineError> {
        let (arn, policy) = (std::mem::take(&mut self.arn), std::mem::take(&mut self.policy));
        require!(arn.is_empty() || policy.is_empty(), "set only one of 'arn' and 'policy'");
        (self.role_arns, self.policy_arns, self.also_federates) = Default::default();
        self.policy_document = policy;
        let resource = arn.strip_prefix("arn:").and_then(|arn| arn.split(':').nth(4));
        let kind = match resource.and_then(|resource| resource.split('/').next()) {
            None if arn.is_empty() => USER_OR_FEDERATION,
            Some("role") => {
                self.role_arns.0.push(arn);
                "assumed_role"
            }
            Some("policy") => {
                self.policy_arns.0.push(arn);
                "iam_user"
            }
            _ => return Err(EngineError::invalid("'arn' must name an IAM role or policy")),
        };
        kind.clone_into(&mut self.credential_type);
        Ok(())
    }

    /// Whether STS takes an MFA code for the role's credentials.
    pub(crate) fn supports_mfa(&self) -> bool {
        matches!(&*self.credential_type, "assumed_role" | "session_token")
    }

    fn warnings(&self) -> impl Iterator<Item = String> {
        let kind = &self.credential_type;
        let unused = [
            ("iam_tags", !self.iam_tags.0.is_empty() && kind != "iam_user"),
            ("mfa_serial_number", !self.mfa_serial_number.is_empty() && !self.supports_mfa()),
        ];
        let unused = unused.into_iter().filter(|(_, is_unused)| *is_unused);
        unused.map(move |(field, _)| format!("'{field}' has no effect for credential type {kind}"))
    }

    fn check(&self) -> Result<(), EngineError> {
        let kind = self.credential_type.as_str();
        let kinds = ["iam_user", "assumed_role", "federation_token", "session_token"];
        require!(
            kinds.contains(&kind),
            "'credential_type' must be one of {}, not \"{kind:.64}\"",
            kinds.join(", ")
        );
        let [user, assumed, _, session] = kinds.map(|known| known == kind);
        for (field, is_unset, applies) in [
            ("role_arns", self.role_arns.is_empty(), assumed),
            ("policy_arns", self.policy_arns.is_empty(), !session),
            ("policy_document", self.policy()?.is_none(), !session),
            ("iam_groups", self.iam_groups.is_empty(), !session),
            ("user_path", self.user_path.is_empty(), user),
            ("permissions_boundary_arn", self.permissions_boundary_arn.is_empty(), user),
            ("default_sts_ttl", self.default_sts_ttl.0 == 0, !user || self.also_federates),
            ("max_sts_ttl", self.max_sts_ttl.0 == 0, !user || self.also_federates),
            ("session_tags", self.session_tags.0.is_empty(), assumed),
            ("external_id", self.external_id.is_empty(), assumed),
        ] {
            require!(is_unset || applies, "'{field}' does not apply to credential type {kind}");
        }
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

/// Removes the white space between the tokens of valid JSON, and keeps the order of its keys.
fn compact(json: &str) -> String {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let is_kept = |c: &char| {
        is_quoted ^= *c == '"' && !is_escaped;
        is_escaped = *c == '\\' && !is_escaped;
        is_quoted || !c.is_ascii_whitespace()
    };
    json.chars().filter(is_kept).collect()
}

/// The credential type that Vault shows for a role that was written with `policy`.
const USER_OR_FEDERATION: &str = "iam_user,federation_token";
