//! Tests of the rules that a router applies to every route.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::*;
use crate::fields::{DurationMs, StringList, StringMap};
use crate::testing::{Harness, block_on};

#[derive(Deserialize, Serialize, JsonSchema)]
struct Settings {
    text: Option<String>,
    count: Option<u64>,
    flag: Option<bool>,
    list: Option<Vec<String>>,
    #[schemars(with = "Option<StringMap>")]
    map: Option<BTreeMap<String, String>>,
    #[schemars(with = "Option<DurationMs>")]
    ttl: Option<u64>,
    cas: Option<u64>,
}

fn echo(mut cx: Context<'_>, body: Settings) -> Result<Json<Settings>, EngineError> {
    let row = format!("roles/{}", cx.param("name"));
    cx.storage().put(&row, "stored".into())?;
    Ok(Json(body))
}

fn nothing(_: Context<'_>) -> Result<(), EngineError> {
    Ok(())
}

fn router() -> Router {
    Router::secrets("test").serving([
        get("role/:name", "Read.", nothing),
        post("role/:name", "Write.", echo),
        post("issue/:name", "Act.", echo),
        post("rotate/:name", "Act without fields.", nothing),
    ])
}

#[test]
fn null_clears_a_setting_but_is_omitted_in_an_action() {
    let mut harness = Harness::new(router());
    let nulls = json!({
        "text": null, "count": null, "flag": null, "list": null, "map": null, "ttl": null, "cas": null,
    });
    let emptied = json!({
        "text": "", "count": 0, "flag": false, "list": [], "map": {}, "ttl": null, "cas": null,
    });
    for (path, expected) in [("role/a", emptied), ("issue/a", nulls.clone())] {
        let response = block_on(harness.respond(Operation::Write, path, &nulls)).unwrap();
        assert_eq!(serde_json::from_slice::<Value>(&response.data.unwrap()).unwrap(), expected);
    }
}

#[test]
fn a_malformed_name_is_an_unsupported_path_unless_it_is_stored() {
    // This route stores any name, as an engine without a rule does.
    fn store(mut cx: Context<'_>) -> Result<(), EngineError> {
        Ok(cx.storage().put("roles/a b", "stored".into())?)
    }
    let router = router().serving([post("store", "Store.", store)]);
    let mut harness = Harness::new(router.with_name_rule(names::is_generic));
    let requests = [(Operation::Read, "role/a b"), (Operation::Write, "rotate/a b")];
    for (operation, path) in requests {
        let error = block_on(harness.respond(operation, path, &Value::Null)).unwrap_err();
        assert_eq!(error.code, ErrorCode::NotFound);
        assert!(error.message.starts_with("unsupported path"));
    }
    block_on(harness.respond(Operation::Write, "store", &Value::Null)).unwrap();
    for (operation, path) in requests {
        block_on(harness.respond(operation, path, &Value::Null)).unwrap();
    }
    block_on(harness.respond(Operation::Read, "role/a c", &Value::Null)).unwrap_err();
}

#[test]
fn a_write_without_fields_warns_of_any_field() {
    let warning = |router: Router| {
        let route = router.routes(&MountOptions::new()).find_route(Operation::Write, "rotate/a");
        route.unwrap().warn_of_unknown_fields(br#"{"name": "a", "force": true, "unset": ""}"#)
    };
    assert_eq!(warning(router()), None, "the handler may parse the body itself");
    let expected = "Endpoint ignored these unrecognized parameters: [force]";
    assert_eq!(warning(router().with_complete_fields()).as_deref(), Some(expected));
}

#[test]
fn empty_entries_are_hidden_from_the_handler_and_read_back() {
    #[derive(Deserialize, JsonSchema)]
    struct Lists {
        domains: Option<StringList>,
    }
    fn write(mut cx: Context<'_>, body: Lists) -> Result<(), EngineError> {
        let StringList(domains) = body.domains.unwrap_or_default();
        assert!(!domains.contains(&String::new()));
        Ok(cx.storage().put("role", json!({ "domains": domains }).to_string().into())?)
    }
    fn read(mut cx: Context<'_>) -> Result<Response, EngineError> {
        Ok(Response { data: cx.storage().get("role")?.map(|row| row.value), ..Response::empty() })
    }
    let routes = [get("role", "Read.", read), post("role", "Write.", write)];
    let mut harness = Harness::new(Router::secrets("test").serving(routes));
    for (sent, expected) in [
        (json!({"domains": [""]}), json!([""])),
        (json!({"domains": []}), json!([])),
        (json!({"domains": ["a", null, "b", ""]}), json!(["a", "", "b", ""])),
        (json!({"domains": [null]}), json!([""])),
        (json!({}), json!([])),
    ] {
        block_on(harness.respond(Operation::Write, "role", &sent)).unwrap();
        let read = block_on(harness.respond(Operation::Read, "role", &Value::Null)).unwrap();
        let read: Value = serde_json::from_slice(&read.data.unwrap()).unwrap();
        assert_eq!(read["domains"], expected, "{sent}");
    }
}
