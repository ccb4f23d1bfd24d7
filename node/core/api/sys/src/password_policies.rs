//! `sys/policies/password`: password policies.

use conclave_kernel::endpoint::Context;
use conclave_kernel::password_policy::{self, PasswordPolicy, TEXT_BYTES_MAX};
use conclave_kernel::policy_store::NAME_BYTES_MAX;
use conclave_kernel::{Error, Response, errors};
use conclave_mount::fields::present;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use crate::policies::decode;

pub(crate) fn list(cx: &mut Context<'_>) -> Result<Response, Error> {
    let keys = password_policy::names(cx.tx)?;
    if keys.is_empty() {
        return Err(Error::not_found());
    }
    Response::json(&json!({"keys": keys}))
}

pub(crate) fn read(cx: &mut Context<'_>) -> Result<Response, Error> {
    let text = password_policy::text(cx.tx, cx.name())?.ok_or_else(Error::not_found)?;
    let mut data = json!({"policy": text});
    let source = password_policy::entropy_source(cx.tx, cx.name())?;
    if !source.is_empty() {
        data["entropy_source"] = source.into();
    }
    Response::json(&data)
}

pub(crate) fn write(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    if cx.name().ends_with("/generate") {
        return Err(errors::unsupported_operation());
    }
    let source = body.entropy_source.unwrap_or_default();
    if !matches!(source.as_str(), "" | "platform") {
        return Err(Error::invalid("'entropy_source' must be 'platform': seals supply no entropy"));
    }
    let text = body.policy.filter(|text| !text.trim().is_empty());
    let text = text.ok_or_else(|| Error::invalid("'policy' parameter not supplied or empty"))?;
    if text.len() > TEXT_BYTES_MAX || cx.name().len() > NAME_BYTES_MAX {
        return Err(Error::invalid(format!(
            "a password policy may have at most {TEXT_BYTES_MAX} bytes, and its name \
             {NAME_BYTES_MAX}"
        )));
    }
    let text = decode(text);
    let policy = PasswordPolicy::parse(&text).map_err(|error| Error::invalid(error.to_string()))?;
    let rng = cx.kernel.ports.rng.as_ref();
    policy.check(rng).map_err(|error| Error::invalid(error.to_string()))?;
    password_policy::PasswordPolicyRecord::new(text, source).store(cx.tx, cx.name())?;
    Ok(Response::empty())
}

pub(crate) fn delete(cx: &mut Context<'_>) -> Result<Response, Error> {
    let name = cx.name();
    let response = crate::trash::password_policy::keep(cx, name)?;
    password_policy::delete(cx.tx, name).map(|()| response)
}

/// The password is not stored.
pub(crate) fn generate(cx: &mut Context<'_>) -> Result<Response, Error> {
    let policy = password_policy::load(cx.tx, cx.name())?.ok_or_else(Error::not_found)?;
    let password = policy.generate(cx.kernel.ports.rng.as_ref())?;
    Response::json(&json!({"password": *password}))
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// The policy in HCL or JSON, optionally base64-encoded.
    #[serde(default, deserialize_with = "present")]
    #[schemars(required, !default)]
    policy: Option<String>,
    /// The source of randomness: `platform`, which is the default.
    entropy_source: Option<String>,
}
