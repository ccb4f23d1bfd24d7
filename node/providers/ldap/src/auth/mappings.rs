//! The policies that operators assign to directory users and groups.

use std::collections::{BTreeMap, BTreeSet};

use conclave_mount::fields::StringList;
use conclave_mount::internal::Meaning;
use conclave_mount::{
    Context, EngineError, Hint, Renewal, Response, TokenFields, login_name, path,
};
use prost::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize, Serializer};

use super::{Config, config};

#[derive(Message, Serialize, JsonSchema)]
pub(crate) struct Group {
    /// The policies of the group's members.
    #[prost(string, repeated, tag = "1")]
    policies: Vec<String>,
}

#[derive(Message, Serialize, JsonSchema)]
pub(crate) struct User {
    /// The user's own policies.
    #[prost(string, repeated, tag = "1")]
    policies: Vec<String>,
    /// The user's extra groups, separated by commas.
    #[prost(string, repeated, tag = "2")]
    #[serde(serialize_with = "joined")]
    #[schemars(with = "String")]
    groups: Vec<String>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct GroupRequest {
    /// The policies of the group's members.
    #[schemars(transform = Hint::policies(), transform = Meaning::Policies)]
    policies: Option<StringList>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct UserRequest {
    /// The user's own policies.
    #[schemars(transform = Hint::policies(), transform = Meaning::Policies)]
    policies: Option<StringList>,
    /// Groups to add to those in the directory.
    #[schemars(transform = Meaning::Other)]
    groups: Option<StringList>,
}

/// Lists whole names, because a `/` in a group's name separates nothing.
pub(super) async fn list_groups(mut cx: Context<'_>) -> Result<Response, EngineError> {
    let (mut names, mut prefixes) = (BTreeSet::new(), vec![String::new()]);
    while let Some(prefix) = prefixes.pop().filter(|_| names.len() < GROUPS_MAX) {
        let directory = format!("groups/{prefix}");
        for name in cx.storage().list(directory.trim_end_matches('/'), None, GROUPS_MAX)?.names {
            match format!("{prefix}{name}") {
                deeper if deeper.ends_with('/') => prefixes.push(deeper),
                whole => _ = names.insert(whole),
            }
        }
    }
    let page = &cx.request.page;
    let mut rest = names.iter().filter(|name| Some(*name) > page.after.as_ref());
    let keys: Vec<_> = rest.by_ref().take(page.names(GROUPS_MAX)).collect();
    if keys.is_empty() {
        return Err(EngineError::not_found());
    }
    let response = Response::json(&BTreeMap::from([("keys", keys)]))?;
    Ok(Response { has_more: rest.next().is_some(), ..response })
}

pub(super) async fn write_group(
    mut cx: Context<'_>,
    body: GroupRequest,
) -> Result<(), EngineError> {
    cx.store(&cx.request.path, &Group { policies: policy_names(body.policies)? })
}

pub(super) async fn write_user(mut cx: Context<'_>, body: UserRequest) -> Result<(), EngineError> {
    let keeps_case =
        config::stored(cx.storage())?.is_some_and(|stored| stored.case_sensitive_names);
    let fold = |name: String| if keeps_case { name } else { login_name::fold_case(&name) };
    let groups: BTreeSet<_> = body.groups.into_iter().flat_map(|list| list.0).map(fold).collect();
    let groups = groups.into_iter().collect();
    cx.store(&cx.request.path, &User { policies: policy_names(body.policies)?, groups })
}

/// The token settings and all groups of a user who is in the directory's `groups`.
pub(super) fn grant(
    cx: &mut Context<'_>,
    config: &Config,
    username: &str,
    mut groups: Vec<String>,
) -> Result<Renewal, EngineError> {
    let fold =
        |row: String| if config.case_sensitive_names { row } else { login_name::fold_case(&row) };
    let user: User = cx.load(&fold(format!("users/{username}")))?.unwrap_or_default();
    groups.extend(user.groups);
    groups.sort();
    groups.dedup();
    let mut fields = config.token.0.clone();
    fields.policies.extend(user.policies);
    let rows = groups.iter().map(|group| fold(format!("groups/{group}")));
    for row in rows.filter(|row| path::check(row).is_ok()) {
        fields.policies.extend(cx.load::<Group>(&row)?.unwrap_or_default().policies);
    }
    fields.policies.sort();
    fields.policies.dedup();
    Ok(Renewal { fields, groups: Some(groups) })
}

fn policy_names(list: Option<StringList>) -> Result<Vec<String>, EngineError> {
    let mut fields = TokenFields::default();
    fields.set_policies(list.map(|list| list.0).unwrap_or_default())?;
    Ok(fields.policies)
}

fn joined<S: Serializer>(names: &[String], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&names.join(","))
}

const GROUPS_MAX: usize = 100_000;
