//! `role/:role/:setting`: one setting of a role under a path of its own, so that a policy can let
//! somebody change it and nothing else.

use conclave_mount::fields::Object;
use conclave_mount::{
    BodyFields, EngineError, Kind, Operation, Request, Response, Storage, TokenFieldsBody, word,
};
use serde_json::{Map, Value, json};

use super::record::RoleRecord;
use super::roles::check_name;
use super::settings::{RoleView, Settings};
use super::unserved;

/// One setting.
struct Single {
    /// The last part of its path.
    path: &'static str,
    /// What it is called in a role.
    field: &'static str,
    /// What it is called here, too.
    old_name: Option<&'static str>,
    /// What it is where nothing is said.
    default: fn() -> Value,
}

const fn single(path: &'static str, field: &'static str, default: fn() -> Value) -> Single {
    Single { path, field, old_name: None, default }
}

const fn renamed(single: Single, old_name: &'static str) -> Single {
    Single { old_name: Some(old_name), ..single }
}

const SINGLES: [Single; 11] = [
    renamed(single("policies", "token_policies", || json!([])), "policies"),
    single("bind-secret-id", "bind_secret_id", || json!(true)),
    renamed(single("bound-cidr-list", "secret_id_bound_cidrs", || json!([])), "bound_cidr_list"),
    single("secret-id-bound-cidrs", "secret_id_bound_cidrs", || json!([])),
    single("token-bound-cidrs", "token_bound_cidrs", || json!([])),
    single("secret-id-num-uses", "secret_id_num_uses", || json!(0)),
    single("secret-id-ttl", "secret_id_ttl", || json!(0)),
    single("token-num-uses", "token_num_uses", || json!(0)),
    single("token-ttl", "token_ttl", || json!(0)),
    single("token-max-ttl", "token_max_ttl", || json!(0)),
    renamed(single("period", "token_period", || json!(0)), "period"),
];

/// Reads, writes or resets one setting.
pub(super) fn serve(
    request: &Request,
    name: &str,
    path: &str,
    storage: &mut dyn Storage,
) -> Result<Response, EngineError> {
    let name = check_name(name)?;
    if (path, request.operation) == ("local-secret-ids", Operation::Read) {
        return read(name, &["local_secret_ids"], storage);
    }
    let single = SINGLES.iter().find(|single| single.path == path);
    let single = single.ok_or_else(|| unserved(request))?;
    match request.operation {
        Operation::Read => {
            let names = [Some(single.field), single.old_name];
            read(name, &names.into_iter().flatten().collect::<Vec<_>>(), storage)
        }
        Operation::Write => {
            let Object(mut body): Object<Map<String, Value>> = request.parse()?;
            let mut names = [Some(single.field), single.old_name].into_iter().flatten();
            let given = names.find_map(|name| Some((name, body.remove(name)?)));
            let (field, value) = given.ok_or_else(|| {
                EngineError::invalid(format!("missing {}", single.old_name.unwrap_or(single.field)))
            })?;
            change(request, name, field, value, storage)
        }
        Operation::Delete => change(request, name, single.field, (single.default)(), storage),
        _ => Err(unserved(request)),
    }
}

/// Those of the fields that the role has something to say about.
fn read(name: &str, fields: &[&str], storage: &mut dyn Storage) -> Result<Response, EngineError> {
    let role = RoleRecord::load(storage, name)?.ok_or_else(EngineError::not_found)?;
    let view = serde_json::to_value(RoleView::new(&role))
        .map_err(|_| EngineError::internal("a role cannot be written as JSON"))?;
    let mut shown = Map::new();
    for field in fields {
        let value = match *field {
            "bound_cidr_list" => Some(&view["secret_id_bound_cidrs"]),
            field => view.get(field),
        };
        shown.extend(value.map(|value| ((*field).to_owned(), value.clone())));
    }
    Response::json(&shown)
}

/// Writes the role with this field alone in the body.
fn change(
    request: &Request,
    name: &str,
    field: &str,
    value: Value,
    storage: &mut dyn Storage,
) -> Result<Response, EngineError> {
    let mut request = Request::internal(&request.path, request.now_ms, request.mount.clone());
    request.body = json!({ field: value }).to_string().into();
    let Object(settings): Object<Settings> = request.parse()?;
    let Object(fields): Object<TokenFieldsBody> = request.parse()?;
    let mut role = RoleRecord::load_known(storage, name)?;
    settings.apply(&mut role, false)?;
    fields.apply(&mut role.token)?;
    let role_id = role.role_id.clone();
    role.store(storage, name, Some(&role_id))?;
    Ok(Response::empty())
}

/// What the tables of routes tell of bodies.
macro_rules! bodies {
    ($($constant:ident: $($name:literal $kind:ident $about:literal),+;)*) => {
        $(pub(super) const $constant: BodyFields =
            BodyFields::elsewhere(&[$(word($name, $about).holds(Kind::$kind)),+]);)*
    };
}

bodies! {
    POLICIES: "token_policies" Texts "The policies.", "policies" Texts "Deprecated alias of this path's other field.";
    BIND_SECRET_ID: "bind_secret_id" Flag "Whether the setting is enabled.";
    BOUND_CIDR_LIST: "bound_cidr_list" Texts "The CIDR blocks.",
        "secret_id_bound_cidrs" Texts "Current name of this path's other field.";
    SECRET_ID_BOUND_CIDRS: "secret_id_bound_cidrs" Texts "The CIDR blocks.";
    TOKEN_BOUND_CIDRS: "token_bound_cidrs" Texts "The CIDR blocks.";
    SECRET_ID_NUM_USES: "secret_id_num_uses" Whole "Number of logins; 0 means unlimited.";
    SECRET_ID_TTL: "secret_id_ttl" Duration "TTL; 0 means no expiry.";
    TOKEN_NUM_USES: "token_num_uses" Whole "Number of uses; 0 means unlimited.";
    TOKEN_TTL: "token_ttl" Duration "TTL; 0 uses the mount's default.";
    TOKEN_MAX_TTL: "token_max_ttl" Duration "Maximum TTL; 0 uses the mount's maximum.";
    PERIOD: "token_period" Duration "Period; 0 means that tokens are not periodic.",
        "period" Duration "Deprecated alias of this path's other field.";
}
