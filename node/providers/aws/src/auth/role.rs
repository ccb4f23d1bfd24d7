//! Roles, which define who may log in.

use conclave_mount::internal::Meaning;
use conclave_mount::{Context, EngineError, Hint};
use conclave_provider::{
    AliasMetadata, List, Secret, Setting, TokenSettings, make_uuid, require, settings,
};

use super::accounts::Accounts;
use super::principal::Arn;

settings! {
    pub(crate) struct Role, RoleRequest {
        /// `iam`, the default, or `ec2`. It cannot be changed.
        #[schemars(transform = Hint::Essential(1), transform = Hint::OneOf(&["iam", "ec2"]))]
        #[schemars(transform = Meaning::Other)]
        auth_type: String = 1,
        /// The IAM users and roles that may log in. An ARN may end in `*`.
        #[schemars(transform = Hint::Essential(2), transform = Hint::ChangedOnly)]
        #[schemars(transform = Meaning::Bound)]
        bound_iam_principal_arn: List = 2,
        /// Bind to unique IDs, so that a recreated principal is refused. Defaults to true.
        #[schemars(transform = Meaning::Other)]
        resolve_aws_unique_ids: bool = 3,
        /// `ec2_instance` treats an IAM session's name as the ID of an instance to check.
        #[schemars(transform = Meaning::Other)]
        inferred_entity_type: String = 4,
        /// The region of inferred instances.
        #[schemars(transform = Meaning::Other)]
        inferred_aws_region: String = 5,
        /// The allowed accounts of the instance.
        #[schemars(transform = Meaning::Bound)]
        bound_account_id: List = 6,
        /// The allowed AMIs of the instance.
        #[schemars(transform = Meaning::Bound)]
        bound_ami_id: List = 7,
        /// The allowed instance IDs.
        #[schemars(transform = Meaning::Bound)]
        bound_ec2_instance_id: List = 8,
        /// The allowed instance profiles. An ARN may end in `*`.
        #[schemars(transform = Meaning::Bound)]
        bound_iam_instance_profile_arn: List = 9,
        /// The allowed roles of the instance profile. An ARN may end in `*`.
        #[schemars(transform = Meaning::Bound)]
        bound_iam_role_arn: List = 10,
        /// The allowed regions of the instance.
        #[schemars(transform = Meaning::Bound)]
        bound_region: List = 11,
        /// The allowed subnets of the instance.
        #[schemars(transform = Meaning::Bound)]
        bound_subnet_id: List = 12,
        /// The allowed VPCs of the instance.
        #[schemars(transform = Meaning::Bound)]
        bound_vpc_id: List = 13,
        /// The key of the instance tag that must hold a role tag.
        #[schemars(transform = Meaning::Other)]
        role_tag: String = 14,
        /// Accept a new nonce after the instance was stopped and started.
        #[schemars(transform = Meaning::Permission)]
        allow_instance_migration: bool = 15,
        /// Allow only one login for each instance.
        #[schemars(transform = Meaning::Requirement)]
        disallow_reauthentication: bool = 16,
    }
    flatten {
        token: TokenSettings = 17,
        alias: AliasMetadata = 21,
    }
    state {
        role_id: String = 18,
        /// The unique IDs of the bound principals.
        bound_iam_principal_id: List = 19,
        #[serde(skip)]
        tag_key: Secret = 20,
    }
}

pub(crate) async fn write(mut cx: Context<'_>, body: RoleRequest) -> Result<(), EngineError> {
    let old = cx.load::<Role>(&cx.request.path)?;
    let mut role = old.clone().unwrap_or_else(|| Role::new(&cx));
    // An unrelated update must not rebind the role to a principal that has been recreated.
    let rebinds = body.bound_iam_principal_arn.is_some() || role.bound_iam_principal_id.is_empty();
    role.update(body)?;
    if let Some(old) = old {
        require!(role.auth_type == old.auth_type, "'auth_type' cannot be changed");
        require!(
            role.resolve_aws_unique_ids || !old.resolve_aws_unique_ids,
            "'resolve_aws_unique_ids' cannot be switched off; create the role again"
        );
    }
    role.check()?;
    if role.resolve_aws_unique_ids && rebinds {
        role.bound_iam_principal_id = resolve(&mut cx, &role.bound_iam_principal_arn).await?;
    }
    cx.store(&cx.request.path, &role)
}

async fn resolve(cx: &mut Context<'_>, arns: &[String]) -> Result<List, EngineError> {
    let (accounts, mut ids) = (Accounts::load(cx)?, Vec::new());
    for arn in arns.iter().filter(|arn| !arn.ends_with('*')) {
        let entity = async { accounts.lookup(cx, &Arn::parse(arn)?).await }.await;
        let context = |error: EngineError| EngineError {
            message: format!("cannot resolve 'bound_iam_principal_arn': {error}"),
            ..error
        };
        ids.push(entity.map_err(context)?.id);
    }
    Ok(List(ids))
}

impl Role {
    pub(crate) fn new(cx: &Context<'_>) -> Self {
        Self {
            auth_type: "iam".into(),
            resolve_aws_unique_ids: true,
            role_id: make_uuid(cx),
            tag_key: Secret(hex::encode(cx.random::<32>())),
            ..Self::default()
        }
    }

    pub(crate) fn infers_instance(&self) -> bool {
        !self.inferred_entity_type.is_empty()
    }

    pub(crate) fn check(&self) -> Result<(), EngineError> {
        let (is_ec2, infers) = (self.auth_type == "ec2", self.infers_instance());
        require!(is_ec2 || self.auth_type == "iam", "'auth_type' must be iam or ec2");
        require!(
            !infers || !is_ec2 && self.inferred_entity_type == "ec2_instance",
            "'inferred_entity_type' must be ec2_instance, and needs auth_type iam"
        );
        require!(
            infers != self.inferred_aws_region.is_empty(),
            "set both 'inferred_entity_type' and 'inferred_aws_region', or neither"
        );
        let binds_principal = !self.bound_iam_principal_arn.is_empty();
        require!(!is_ec2 || !binds_principal, "'bound_iam_principal_arn' needs auth_type iam");
        let instance_bounds = [
            ("bound_account_id", &self.bound_account_id),
            ("bound_ami_id", &self.bound_ami_id),
            ("bound_ec2_instance_id", &self.bound_ec2_instance_id),
            ("bound_iam_instance_profile_arn", &self.bound_iam_instance_profile_arn),
            ("bound_iam_role_arn", &self.bound_iam_role_arn),
            ("bound_region", &self.bound_region),
            ("bound_subnet_id", &self.bound_subnet_id),
            ("bound_vpc_id", &self.bound_vpc_id),
        ];
        if let Some((field, _)) = instance_bounds.iter().find(|(_, list)| !list.is_empty()) {
            require!(is_ec2 || infers, "'{field}' needs auth_type ec2 or 'inferred_entity_type'");
        } else {
            require!(
                binds_principal,
                "at least one bound parameter should be specified on the role"
            );
        }
        for (field, is_set) in [
            ("role_tag", !self.role_tag.is_empty()),
            ("allow_instance_migration", self.allow_instance_migration),
            ("disallow_reauthentication", self.disallow_reauthentication),
        ] {
            require!(is_ec2 || !is_set, "'{field}' needs auth_type ec2");
        }
        require!(
            !(self.allow_instance_migration && self.disallow_reauthentication),
            "set only one of 'allow_instance_migration' and 'disallow_reauthentication'"
        );
        Ok(())
    }
}
