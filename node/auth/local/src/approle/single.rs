//! Routes for single settings of a role, so that a policy can grant access to just one of them.

use conclave_mount::effects::{CHANGES, SHOWS};
use conclave_mount::fields::{Boolean, DurationMs, Integer, Object, StringList};
use conclave_mount::{Context, Endpoint, EngineError, Request, Response, delete, get, post};
use schemars::JsonSchema;
use serde_json::{Map, Value, json};

use super::on_role;
use super::record::RoleRecord;
use super::roles::{check_name, ttl_warning};
use super::settings::{RoleView, Settings};
use crate::old_names;

/// Each entry has a path, its help, the role's field and perhaps a deprecated alias of that field.
macro_rules! settings {
    ($($path:literal, $help:literal { $(#[$doc:meta] $field:ident: $kind:ty,)+ })*) => {
        pub(super) fn routes() -> impl Iterator<Item = Endpoint> {
            [$({
                #[derive(JsonSchema)]
                #[expect(dead_code, reason = "`update` parses the value as part of `Settings`")]
                struct Body {
                    $(#[$doc] $field: Option<$kind>,)+
                }
                const FIELDS: &[&str] = &[$(stringify!($field)),+];
                async fn on_get(cx: Context<'_>) -> Result<Response, EngineError> {
                    read(cx, FIELDS)
                }
                async fn on_post(cx: Context<'_>) -> Result<Response, EngineError> {
                    write(cx, FIELDS)
                }
                async fn on_delete(cx: Context<'_>) -> Result<Response, EngineError> {
                    reset(cx, FIELDS[0])
                }
                let path = concat!("role/:role/", $path);
                let post = post(path, $help, on_post).does(on_role(CHANGES)).body::<Body>();
                [
                    get(path, $help, on_get).does(on_role(SHOWS)),
                    post,
                    delete(path, $help, on_delete).does(on_role(CHANGES)),
                ]
            }),*].into_iter().flatten()
        }
    };
}

settings! {
    "policies", "Policies attached to the role's tokens." {
        /// The policies.
        token_policies: StringList,
        /// Deprecated alias of this path's other field.
        policies: StringList,
    }
    "bind-secret-id", "Whether a login requires a secret ID." {
        /// Whether the setting is enabled.
        bind_secret_id: Boolean,
    }
    "bound-cidr-list", "Deprecated alias of `secret-id-bound-cidrs`." {
        /// Current name of this path's other field.
        secret_id_bound_cidrs: StringList,
        /// The CIDR blocks.
        bound_cidr_list: StringList,
    }
    "secret-id-bound-cidrs", "CIDR blocks from which clients can log in." {
        /// The CIDR blocks.
        secret_id_bound_cidrs: StringList,
    }
    "token-bound-cidrs", "CIDR blocks from which the role's tokens can be used." {
        /// The CIDR blocks.
        token_bound_cidrs: StringList,
    }
    "secret-id-num-uses", "Number of logins that a secret ID allows." {
        /// Number of logins; 0 means unlimited.
        secret_id_num_uses: Integer,
    }
    "secret-id-ttl", "TTL of new secret IDs." {
        /// TTL; 0 means no expiry.
        secret_id_ttl: DurationMs,
    }
    "token-num-uses", "Number of times each of the role's tokens can be used." {
        /// Number of uses; 0 means unlimited.
        token_num_uses: Integer,
    }
    "token-ttl", "Initial TTL of the role's tokens." {
        /// TTL; 0 uses the mount's default.
        token_ttl: DurationMs,
    }
    "token-max-ttl", "Maximum TTL of the role's tokens." {
        /// Maximum TTL; 0 uses the mount's maximum.
        token_max_ttl: DurationMs,
    }
    "period", "Period of the role's tokens: each renewal resets the TTL to this value." {
        /// Period; 0 means that tokens are not periodic.
        token_period: DurationMs,
        /// Deprecated alias of this path's other field.
        period: DurationMs,
    }
}

pub(super) async fn read_local(cx: Context<'_>) -> Result<Response, EngineError> {
    read(cx, &["local_secret_ids"])
}

fn read(mut cx: Context<'_>, fields: &[&str]) -> Result<Response, EngineError> {
    let name = check_name(cx.param("role"))?;
    let role = RoleRecord::load(cx.storage(), name)?.ok_or_else(EngineError::not_found)?;
    let mut view = old_names::select(&cx, &RoleView::new(&role), &role.old_names);
    view["bound_cidr_list"] = json!(role.login_cidrs);
    let shown = fields.iter().filter_map(|&field| Some((field.into(), view.get(field)?.clone())));
    Response::json(&Map::from_iter(shown))
}

fn write(cx: Context<'_>, fields: &[&str]) -> Result<Response, EngineError> {
    let Object(body): Object<Map<String, Value>> = cx.request.parse()?;
    match fields.iter().find_map(|&field| body.get_key_value(field)) {
        Some((field, value)) => update(cx, field, value),
        None => Err(EngineError::invalid(format!("missing {}", fields[fields.len() - 1]))),
    }
}

/// Restores the value that a new role has, if the role exists.
fn reset(mut cx: Context<'_>, field: &str) -> Result<Response, EngineError> {
    let name = check_name(cx.param("role"))?;
    if RoleRecord::load(cx.storage(), name)?.is_none() {
        return Ok(Response::empty());
    }
    let defaults = json!(RoleView::new(&RoleRecord::new(&cx.request.unique)));
    update(cx, field, &defaults[field])
}

/// Updates the role as if the request had only this field.
fn update(mut cx: Context<'_>, field: &str, value: &Value) -> Result<Response, EngineError> {
    let name = check_name(cx.param("role"))?;
    let mut request = Request::internal("", cx.request.now_ms, cx.request.mount.clone());
    request.body = json!({ field: value }).to_string().into();
    let settings: Settings = request.parse()?;
    let mut role = RoleRecord::load_existing(cx.storage(), name)?;
    settings.apply(&mut role, false)?;
    old_names::record(&mut cx, &mut role.old_names)?;
    role.store(cx.storage(), name, Some(&role.role_id))?;
    let warning = ttl_warning(&cx, role.secret_id_ttl_ms).filter(|_| field == "secret_id_ttl");
    Ok(Response { warnings: Vec::from_iter(warning), ..Response::empty() })
}
