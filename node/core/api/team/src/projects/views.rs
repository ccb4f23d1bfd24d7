//! Lists and shows projects.

use conclave_kernel::endpoint::Context;
use conclave_kernel::{Error, Response};
use serde_json::{Map, Value, json};

use super::project::Project;
use super::{applications, members};
use crate::rights::Rights;

pub(super) fn list(cx: &mut Context<'_>) -> Result<Response, Error> {
    let rights = Rights::of(cx)?;
    let visible = Project::all(cx)?.into_iter().filter(|(_, project)| project.is_visible(&rights));
    let info: Map<_, _> = visible.map(|(name, it)| (name, summary(&it, &rights))).collect();
    Response::json(&json!({"keys": Vec::from_iter(info.keys()), "key_info": info}))
}

/// Only those who manage the project see its members and applications.
pub(super) async fn show(cx: &mut Context<'_>) -> Result<Response, Error> {
    let rights = Rights::of(cx)?;
    let project = Project::visible(cx, &rights)?;
    let mut view = summary(&project, &rights);
    if project.is_managed_by(&rights) {
        view["members"] = members::list(cx, &project).await?.into();
        view["applications"] = applications::list(cx, &project).await?.into();
    }
    Response::json(&view)
}

fn summary(project: &Project, rights: &Rights) -> Value {
    json!({
        "name": project.name,
        "environments": project.environments(),
        "roles": project.roles,
        "can_manage": project.is_managed_by(rights),
    })
}
