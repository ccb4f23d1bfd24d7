//! Logins and renewals. Both ask GitHub for the user's current memberships.

use std::collections::BTreeSet;

use conclave_mount::{
    Context, EngineError, IssuedLogin, Login, Renewal, TokenFields, login_name, path,
};
use conclave_provider::{existing, require};

use crate::api::{GitHub, Member};
use crate::settings::{Config, Mapping};

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct LoginRequest {
    /// A GitHub access token that can read the user's organizations and teams.
    token: String,
}

pub(crate) async fn login(mut cx: Context<'_>, body: LoginRequest) -> Result<Login, EngineError> {
    let token = body.token.trim_start_matches('\u{feff}').trim();
    require!((1..=4096).contains(&token.len()), "'token' must have 1 to 4096 characters");
    let (Member { username, organization, teams }, fields) = verify(&mut cx, token).await?;
    cx.keep_with_token(token.to_owned());
    let metadata = [("username".into(), username.clone()), ("org".into(), organization)];
    let login = fields.login(&username, metadata.into(), cx.request.caller.address)?;
    Ok(Login { groups: Vec::from_iter(teams), display_name: username, ..login })
}

pub(crate) async fn renew(
    mut cx: Context<'_>,
    login: &IssuedLogin,
) -> Result<Renewal, EngineError> {
    let (member, fields) = verify(&mut cx, &String::from_utf8_lossy(&login.private)).await?;
    Ok(Renewal { fields, groups: Some(Vec::from_iter(member.teams)) })
}

async fn verify(cx: &mut Context<'_>, token: &str) -> Result<(Member, TokenFields), EngineError> {
    let mut config: Config = existing(cx, "config")?;
    let github = GitHub::new(cx.network(), &config.base_url, token)?;
    // Only an imported configuration lacks the ID.
    if config.organization_id == 0 {
        let id = cx.once(config.target(), github.organization_id(&config.organization)).await?;
        config.organization_id = id;
        cx.store("config", &config)?;
    }
    let id = config.organization_id;
    let member = cx.once((config.base_url, id), github.member(id)).await?;
    config.alias_metadata.attach(cx);
    let mut fields = config.token.0;
    let mut policies = BTreeSet::from_iter(fields.policies.clone());
    let teams = member.teams.iter().map(|team| ("teams", team.as_str()));
    let others = [("teams", "default"), ("users", "default"), ("users", &member.username)];
    for (kind, name) in teams.chain(others) {
        let row = format!("map/{kind}/{}", login_name::fold_case(name));
        // A team whose name is not a valid path segment is mapped by its slug.
        if !name.contains('/') && path::check(&row).is_ok() {
            policies.extend(cx.load::<Mapping>(&row)?.unwrap_or_default().value.0);
        }
    }
    fields.set_policies(Vec::from_iter(policies))?;
    Ok((member, fields))
}
