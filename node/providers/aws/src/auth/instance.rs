//! The constraints of a role on an EC2 instance.

use std::time::Duration;

use conclave_cloud::Error;
use conclave_cloud::aws::Service;
use conclave_mount::{Context, EngineError};
use conclave_provider::require;
use serde::Deserialize;

use super::accounts::Accounts;
use super::principal::{Arn, matches_arn};
use super::role::Role;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Description {
    reservation_set: Items<Reservation>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Reservation {
    owner_id: String,
    instances_set: Items<Instance>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Instance {
    instance_id: String,
    image_id: String,
    vpc_id: String,
    subnet_id: String,
    instance_state: State,
    iam_instance_profile: Option<Profile>,
    tag_set: Items<Tag>,
}

#[derive(Default, Deserialize)]
struct State {
    name: String,
}

#[derive(Deserialize)]
struct Profile {
    arn: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Tag {
    key: String,
    value: String,
}

#[derive(Default, Deserialize)]
struct Items<T> {
    #[serde(default = "Vec::new")]
    item: Vec<T>,
}

/// Looks the instance up, and checks that it is running and satisfies the role.
pub(crate) async fn check(
    cx: &mut Context<'_>,
    role: &Role,
    account: &str,
    region: &str,
    id: &str,
) -> Result<Instance, EngineError> {
    role.bound_account_id.admit("bound_account_id", |bound| bound == account)?;
    role.bound_region.admit("bound_region", |bound| bound == region)?;
    role.bound_ec2_instance_id.admit("bound_ec2_instance_id", |bound| bound == id)?;

    let accounts = Accounts::load(cx)?;
    let client = accounts.client(cx, account, region).await?;
    let ec2 = Service::new(&client.cloud, "ec2", region, &accounts.config.endpoint);
    let parameters = [("InstanceId.1", id)];
    let describe = || ec2.query(&client.credentials, "DescribeInstances", &parameters);
    let is_unknown = |error: &Error| error.code == "InvalidInstanceID.NotFound";
    let Description { reservation_set } =
        client.cloud.retry(LAUNCH_PATIENCE, is_unknown, describe).await?;
    let instance = (reservation_set.item.into_iter())
        .filter(|reservation| reservation.owner_id == account)
        .flat_map(|reservation| reservation.instances_set.item)
        .find(|instance| instance.instance_id == id)
        .ok_or_else(|| EngineError::invalid("the caller's account has no such instance"))?;
    require!(instance.instance_state.name == "running", "the instance is not running");
    role.bound_ami_id.admit("bound_ami_id", |bound| bound == instance.image_id)?;
    role.bound_vpc_id.admit("bound_vpc_id", |bound| bound == instance.vpc_id)?;
    role.bound_subnet_id.admit("bound_subnet_id", |bound| bound == instance.subnet_id)?;

    let profile = instance.iam_instance_profile.as_ref().map(|profile| &profile.arn);
    role.bound_iam_instance_profile_arn.admit("bound_iam_instance_profile_arn", |bound| {
        profile.is_some_and(|arn| matches_arn(bound, arn))
    })?;
    let roles = match profile.filter(|_| !role.bound_iam_role_arn.is_empty()) {
        Some(arn) => accounts.lookup(cx, &Arn::parse(arn)?).await?.roles,
        None => None,
    };
    role.bound_iam_role_arn.admit("bound_iam_role_arn", |bound| {
        roles.iter().flat_map(|roles| &roles.member).any(|role| matches_arn(bound, &role.arn))
    })?;
    Ok(instance)
}

impl Instance {
    pub(crate) fn tag(&self, key: &str) -> Option<&str> {
        self.tag_set.item.iter().find(|tag| tag.key == key).map(|tag| tag.value.as_str())
    }
}

/// EC2 may not show an instance that has just been launched.
const LAUNCH_PATIENCE: Duration = Duration::from_secs(5);
