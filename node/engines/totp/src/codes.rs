//! The `code` endpoints.

use conclave_mount::{Context, EngineError, Response};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use crate::keys::{Key, row};

/// At most three steps are valid at a time; the rest allows for clock differences between leaders.
const USED_STEPS_MAX: usize = 16;

#[derive(Deserialize, JsonSchema)]
pub(crate) struct ValidateRequest {
    /// The code to validate.
    code: String,
}

pub(crate) async fn generate(mut cx: Context<'_>) -> Result<Response, EngineError> {
    let key = load(&mut cx)?;
    let code = key.totp().code(&key.secret, cx.wall_time_ms() / 1000 / key.period_s);
    Response::json(&json!({"code": *code}))
}

pub(crate) async fn validate(
    mut cx: Context<'_>,
    body: ValidateRequest,
) -> Result<Response, EngineError> {
    if body.code.is_empty() {
        return Err(EngineError::invalid("the code value is required"));
    }
    let mut key = load(&mut cx)?;
    let step = key.totp().find_step(&key.secret, body.code.trim(), cx.wall_time_ms());
    if let Some(step) = step {
        if key.used_steps.contains(&step) {
            return Err(EngineError::invalid("code already used; wait until the next time period"));
        }
        key.used_steps.insert(0, step);
        key.used_steps.truncate(USED_STEPS_MAX);
        cx.store(&row(&cx), &key)?;
    }
    Response::json(&json!({"valid": step.is_some()}))
}

fn load(cx: &mut Context<'_>) -> Result<Key, EngineError> {
    let key = cx.load(&row(cx))?;
    key.ok_or_else(|| EngineError::invalid(format!("unknown key: {}", cx.param("name"))))
}
