//! Logins, and the renewal of their tokens. Both apply the same checks.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use conclave_mount::{Context, EngineError, IssuedLogin, Login, Renewal};
use conclave_provider::{MetadataFields, decode, existing, require, role_row};
use prost::Message;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use super::accounts::Accounts;
use super::config::IdentityConfig;
use super::document::Document;
use super::principal::{Arn, Principal};
use super::role::Role;
use super::signed_request::{SignedRequest, parse_response};
use super::{access_list, instance, role_tag};
use crate::access::cloud;

#[derive(Deserialize, JsonSchema)]
pub(crate) struct LoginRequest {
    /// The role. Defaults to the IAM principal's name, or the instance's AMI ID.
    role: Option<String>,
    /// The method of the signed GetCallerIdentity request.
    pub(crate) iam_http_request_method: Option<String>,
    /// Its URL, in base64.
    pub(crate) iam_request_url: Option<String>,
    /// Its body, in base64.
    pub(crate) iam_request_body: Option<String>,
    /// Its headers as a JSON object, optionally in base64.
    #[serde(default)]
    pub(crate) iam_request_headers: Value,
    /// The instance identity document with its PKCS #7 signature, in base64.
    pub(crate) pkcs7: Option<String>,
    /// The instance identity document, in base64.
    pub(crate) identity: Option<String>,
    /// The RSA signature of `identity`, in base64.
    pub(crate) signature: Option<String>,
    /// The nonce of the instance's first login. If it is empty, no further login is allowed.
    nonce: Option<String>,
}

pub(crate) async fn login(mut cx: Context<'_>, body: LoginRequest) -> Result<Login, EngineError> {
    let is_set = |field: &Option<String>| field.as_ref().is_some_and(|text| !text.is_empty());
    let is_ec2 = is_set(&body.pkcs7) || is_set(&body.identity);
    require!(
        is_ec2 != is_set(&body.iam_request_url),
        "supply either the 'iam_request_' fields, 'pkcs7', or 'identity' and 'signature'"
    );
    let role = body.role.as_deref().filter(|name| !name.is_empty());
    match is_ec2 {
        true => Box::pin(ec2_login(&mut cx, role, &body)).await,
        false => iam_login(&mut cx, role, &body).await,
    }
}

pub(crate) async fn renew(
    mut cx: Context<'_>,
    login: &IssuedLogin,
) -> Result<Renewal, EngineError> {
    let name = login.metadata.get("role").map_or("", String::as_str);
    let mut role: Role = existing(&mut cx, &role_row(name))?;
    // An imported token of an EC2 login has no role ID.
    let is_same = login.metadata.get("role_id").is_none_or(|id| *id == role.role_id);
    require!(is_same, "the role has been replaced; log in again");
    if role.auth_type == "iam" {
        admit_principal(&mut cx, &role, &decode(&login.private)?).await?;
    } else {
        let document = decode(&login.private)?;
        admit_instance(&mut cx, &mut role, &document).await?;
        access_list::extend(&mut cx, &role, &document)?;
    }
    Ok(role.token.0.into())
}

async fn iam_login(
    cx: &mut Context<'_>,
    name: Option<&str>,
    body: &LoginRequest,
) -> Result<Login, EngineError> {
    let accounts = Accounts::load(cx)?;
    let cloud = cloud(cx, accounts.config.max_retries);
    let request = SignedRequest::parse(body)?.rebuild(&cloud, &accounts.config)?;
    let destination = request.uri().clone();
    let identify = async { parse_response(&cloud.send(request).await?) };
    let principal = cx.once(destination, Box::pin(identify)).await?;
    let arn = Arn::parse(&principal.arn)?;
    let (name, canonical) = (name.unwrap_or(arn.name), arn.canonical());
    let role = load_role(cx, name, "iam")?;
    admit_principal(cx, &role, &principal).await?;

    let config = IdentityConfig::load(cx)?;
    let alias = match config.iam_alias.as_str() {
        "unique_id" => &principal.unique_id,
        "canonical_arn" => &canonical,
        "full_arn" => &principal.arn,
        _ => &role.role_id,
    };
    let facts = [
        ("auth_type", "iam"),
        ("account_id", arn.account),
        ("canonical_arn", &canonical),
        ("client_arn", &principal.arn),
        ("client_user_id", &principal.unique_id),
        ("inferred_aws_region", &role.inferred_aws_region),
        ("inferred_entity_type", &role.inferred_entity_type),
        ("inferred_entity_id", if role.infers_instance() { arn.session } else { "" }),
    ];
    let metadata = MetadataFields::select(&config.iam_metadata, name, &facts);
    let login = role.token.0.login(alias, metadata, cx.request.caller.address)?;
    Ok(finish(cx, &role, &principal, Login { display_name: arn.name.to_owned(), ..login }))
}

async fn ec2_login(
    cx: &mut Context<'_>,
    name: Option<&str>,
    body: &LoginRequest,
) -> Result<Login, EngineError> {
    let document = Document::verify(cx, body)?;
    let name = name.unwrap_or(&document.image_id);
    let mut role = load_role(cx, name, "ec2")?;
    admit_instance(cx, &mut role, &document).await?;
    let nonce = access_list::admit(cx, name, &role, &document, body.nonce.as_deref())?;

    let config = IdentityConfig::load(cx)?;
    let alias = match config.ec2_alias.as_str() {
        "instance_id" => &document.instance_id,
        "image_id" => &document.image_id,
        _ => &role.role_id,
    };
    let facts = [
        ("auth_type", "ec2"),
        ("account_id", &document.account_id),
        ("ami_id", &document.image_id),
        ("instance_id", &document.instance_id),
        ("region", &document.region),
    ];
    let metadata = MetadataFields::select(&config.ec2_metadata, name, &facts);
    let login = role.token.0.login(alias, metadata, cx.request.caller.address)?;
    let login = Login { display_name: document.instance_id.clone(), ..login };
    let mut login = finish(cx, &role, &document, login);
    login.metadata.extend(nonce.map(|nonce| ("nonce".to_owned(), nonce)));
    Ok(login)
}

fn load_role(cx: &mut Context<'_>, name: &str, auth_type: &str) -> Result<Role, EngineError> {
    let role: Role = existing(cx, &role_row(name))?;
    require!(role.auth_type == auth_type, "the role does not allow {auth_type} logins");
    Ok(role)
}

async fn admit_principal(
    cx: &mut Context<'_>,
    role: &Role,
    principal: &Principal,
) -> Result<(), EngineError> {
    principal.check(cx, role).await?;
    if role.infers_instance() {
        let arn = Arn::parse(&principal.arn)?;
        require!(arn.session.starts_with("i-"), "the caller is not an EC2 instance");
        let region = &role.inferred_aws_region;
        Box::pin(instance::check(cx, role, arn.account, region, arn.session)).await?;
    }
    Ok(())
}

/// Also narrows `role` by the instance's role tag.
async fn admit_instance(
    cx: &mut Context<'_>,
    role: &mut Role,
    document: &Document,
) -> Result<(), EngineError> {
    let Document { account_id, region, instance_id, .. } = document;
    let instance = instance::check(cx, role, account_id, region, instance_id).await?;
    if role.role_tag.is_empty() {
        return Ok(());
    }
    let missing = || EngineError::invalid("the instance has no role tag");
    role_tag::apply(cx, instance.tag(&role.role_tag).ok_or_else(missing)?, instance_id, role)
}

/// Keeps what [`renew`] needs with the token.
fn finish(cx: &mut Context<'_>, role: &Role, caller: &impl Message, mut login: Login) -> Login {
    cx.set_alias_metadata(login.metadata.clone());
    role.alias.attach(cx);
    cx.keep_with_token(caller.encode_to_vec());
    login.metadata.insert("role_id".to_owned(), role.role_id.clone());
    login
}

/// Ignores line breaks, which the metadata service inserts.
pub(crate) fn decode_base64(field: &str, text: Option<&str>) -> Result<Vec<u8>, EngineError> {
    let text = text.unwrap_or_default().trim_start_matches('\u{feff}');
    require!(text.len() <= FIELD_BYTES_MAX, "'{field}' is larger than 64 KiB");
    BASE64_STANDARD
        .decode(text.split_ascii_whitespace().collect::<String>())
        .map_err(|_| EngineError::invalid(format!("'{field}' is not valid base64")))
}

const FIELD_BYTES_MAX: usize = 64 << 10;
