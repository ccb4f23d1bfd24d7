//! Path help and the OpenAPI document.

use std::collections::BTreeSet;
use std::path::Path;

use conclave_core::testing::{Bench, code, parsed};
use conclave_kernel::help::{NODE_ROUTES, fields};
use conclave_kernel::{Error, ErrorCode, Operation, Token};
use conclave_mount::testing::{names_the_field, sample_path};
use conclave_mount::{BodyFields, Kind};
use serde_json::{Value, json};

fn help(bench: &Bench, path: &str, token: Option<&str>) -> Result<Value, Error> {
    read_with(bench, path, "help", "1", token)
}

fn read_with(
    bench: &Bench,
    path: &str,
    name: &str,
    value: &str,
    token: Option<&str>,
) -> Result<Value, Error> {
    let mut request = bench.query_request(Operation::Read, path, &[(name, value)]);
    request.token = token.map(|token| Token::new(token.to_owned()));
    Ok(parsed(bench.send(&request)?.data))
}

/// Creates a token that may only read `secret/data/mine`.
fn reader(bench: &Bench) -> String {
    bench.write_policy("reader", r#"path "secret/data/mine" { capabilities = ["read"] }"#);
    bench.create_token(&json!({"policies": ["reader"], "no_default_policy": true}))
}

#[test]
fn help_describes_paths_and_mounts() {
    let bench = Bench::new();
    let root = Some(bench.root_token.as_str());
    let text = |path: &str| {
        let response = help(&bench, path, root).unwrap();
        assert!(response["see_also"].is_null() && response["openapi"]["paths"].is_object());
        response["help"].as_str().unwrap().to_owned()
    };
    let create = text("auth/token/create");
    assert!(create.contains("Create a child") && create.contains("Matching Route: auth/token/cr"));
    assert!(create.contains("    policies (comma-separated strings)\n\n        "), "{create}");
    let data = text("secret/data/app");
    assert!(data.contains("secret/data/*path") && !data.contains("metadata/"), "{data}");
    assert!(text("secret").contains("secret/metadata/*path"));
    assert!(text("sys").contains("sys/mounts"));
    assert!(text("sys/unseal").contains("key (string)"));
    // Of two matching routes, only the more specific one is described.
    assert!(!text("sys/mounts/secret/tune").contains("Enables"));
    assert_eq!(code(help(&bench, "nowhere/at/all", root)), ErrorCode::NotFound);
}

#[test]
fn help_requires_a_valid_token_and_does_not_reveal_hidden_mounts() {
    let bench = Bench::new();
    let hidden = json!({"type": "kv"});
    bench.write("sys/mounts/hidden", &hidden).unwrap();
    let token = reader(&bench);
    let help_for = |path: &str| help(&bench, path, Some(&token));
    assert!(help_for("secret/data/mine").is_ok() && help_for("sys/mounts").is_ok());
    // A hidden mount and a missing one give the same error.
    let refused = help_for("hidden/app").unwrap_err();
    let nowhere = help_for("nowhere/app").unwrap_err();
    assert_eq!(refused.code, nowhere.code);
    assert_eq!(refused.message.replace("hidden", "nowhere"), nowhere.message);
    assert_eq!(code(help(&bench, "sys/mounts", None)), ErrorCode::PermissionDenied);
    assert_eq!(code(help(&bench, "sys/mounts", Some("s.none"))), ErrorCode::PermissionDenied);
}

#[test]
fn openapi_has_the_system_routes_and_the_mounts_visible_to_the_caller() {
    let bench = Bench::new();
    bench.write("sys/mounts/hidden", &json!({"type": "kv"})).unwrap();
    let shown = json!({"type": "kv", "config": {"listing_visibility": "unauth"}});
    bench.write("sys/mounts/shown", &shown).unwrap();
    let token = reader(&bench);
    let of = |token| read_with(&bench, OPENAPI, "context", "x", token).unwrap()["paths"].clone();
    let (all, some, none) =
        (of(Some(bench.root_token.as_str())), of(Some(token.as_str())), of(None));
    for paths in [&all, &some, &none] {
        assert!(paths["/sys/mounts/{path}"]["post"].is_object());
        assert!(paths["/shown/{path}"]["get"].is_object());
    }
    assert!(all["/hidden/{path}"].is_object() && all["/secret/data/{path}"].is_object());
    assert!(some["/hidden/{path}"].is_null() && some["/secret/data/{path}"].is_object());
    assert!(none["/hidden/{path}"].is_null() && none["/secret/data/{path}"].is_null());
    assert_eq!(of(Some("s.none")), none);
}

#[test]
fn openapi_has_vault_extensions_and_tags() {
    let bench = Bench::new();
    let paths = bench.read(OPENAPI).unwrap()["paths"].clone();
    let marked = |path: &str, mark: &str| paths[path][format!("x-vault-{mark}")] == true;
    assert!(marked("/sys/generate-root/update", "unauthenticated"));
    assert!(marked("/sys/generate-root/attempt", "unauthenticated"));
    assert!(marked("/sys/internal/specs/openapi", "unauthenticated"));
    assert!(marked("/sys/unseal", "unauthenticated"));
    assert!(!marked("/sys/mounts", "unauthenticated") && !marked("/sys/mounts", "sudo"));
    assert!(marked("/auth/token/accessors", "sudo"));
    assert!(marked("/secret/data/{path}", "createSupported"));
    assert!(!marked("/secret/undelete/{path}", "createSupported"));
    assert_eq!(paths["/secret/data/{path}"]["get"]["tags"], json!(["secrets"]));
    assert_eq!(paths["/auth/token/create"]["post"]["tags"], json!(["auth"]));
    assert_eq!(paths["/sys/mounts"]["get"]["tags"], json!(["system"]));
}

#[test]
fn mounts_of_one_type_share_generic_paths() {
    let bench = Bench::new();
    bench.write("sys/mounts/other", &json!({"type": "kv-v2"})).unwrap();
    bench.write("sys/mounts/plain", &json!({"type": "kv"})).unwrap();
    let root = Some(bench.root_token.as_str());
    let created = read_with(&bench, OPENAPI, "generic_mount_paths", "true", root).unwrap();
    let by_body = bench.write(OPENAPI, &json!({"generic_mount_paths": true})).unwrap();
    assert_eq!(created, by_body);
    let paths = &created["paths"];
    let metadata = &paths["/{kv_v2_mount_path}/metadata/{path}"];
    let names = |of: &Value| {
        let names = of["parameters"].as_array().unwrap().iter();
        names.map(|one| one["name"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(names(metadata), ["kv_v2_mount_path", "path"]);
    assert_eq!(names(&metadata["get"]), ["list", "after", "limit", "exclude_deleted", "scan"]);
    assert_eq!(names(&paths["/{kv_v2_mount_path}/data/{path}"]["get"]), ["version"]);
    assert_eq!(metadata["parameters"][0]["schema"]["default"], "secret");
    assert!(paths["/{kv_v1_mount_path}/{path}"].is_object());
    assert!(paths["/cubbyhole/{path}"].is_object());
    assert!(paths["/secret/data/{path}"].is_null());
}

/// Handlers parse exactly the documented fields: a value that no type accepts is refused in a
/// documented field, and ignored in any other.
#[test]
fn system_routes_document_the_fields_that_they_parse() {
    let bench = Bench::new();
    // The requests below may revoke this token.
    let token = reader(&bench);
    let shown = bench.write("auth/token/lookup", &json!({"token": token})).unwrap();
    let valid = json!({"token": token, "accessor": shown["accessor"], "path": "x"});
    let mut differ = Vec::new();
    bench.write("auth/token/roles/x", &json!({})).unwrap();
    bench.write("sys/mounts/x", &json!({"type": "kv"})).unwrap();
    for route in &bench.kernel().routes {
        let (operation, path) = (route.operations[0], sample_path(route.pattern));
        differ.extend(undocumented(&path, route.bodies));
        let fields = fields(route.bodies);
        let refused = |name: &str| {
            let mut body = serde_json::Map::new();
            for field in fields.iter().filter(|field| field.required) {
                body.extend(
                    valid.get(field.name).map(|value| (field.name.to_owned(), value.clone())),
                );
            }
            body.insert(name.to_owned(), json!([[{}]]));
            let error = bench.call(operation, &path, &body.into()).err()?;
            let names_an_item = error.message.starts_with(&format!("{name}[0]"));
            (names_an_item || names_the_field(&error, name)).then_some(())
        };
        // A query has only strings.
        if fields.is_empty() || operation.reads() {
            continue;
        }
        // On these, a misspelled filter would select every lease.
        if !["sys/leases/retry/x", "sys/leases/force/x"].contains(&path.as_str()) {
            differ.extend(refused("no-field").map(|()| format!("{path} reads no-field")));
        }
        let unread = fields.iter().filter(|field| field.kind != Kind::Any);
        let unread = unread.filter(|field| refused(field.name).is_none());
        differ.extend(unread.map(|field| format!("{path} does not read {}", field.name)));
    }
    for route in NODE_ROUTES {
        differ.extend(undocumented(route.pattern, route.bodies));
    }
    assert_eq!(differ, [""; 0]);
}

/// Reports fields without a description.
fn undocumented(path: &str, bodies: &[BodyFields]) -> Vec<String> {
    let names = bodies.iter().flat_map(BodyFields::undocumented);
    names.map(|name| format!("{path} {name}: no description")).collect()
}

/// The test above would miss a request type that no route declares. A declared type's doc comments
/// are the field descriptions of some route.
#[test]
fn every_request_type_is_declared_by_a_route() {
    let bench = Bench::new();
    let bodies = bench.kernel().routes.iter().flat_map(|route| route.bodies);
    let describe = |body: &BodyFields| body.fields().iter().map(|field| field.about).collect();
    let descriptions: Vec<String> = bodies.map(describe).collect();
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut files = vec![source.join("kernel/src/help/mod.rs")];
    for name in ["identity", "mfa", "oidc", "sys", "token"] {
        files.push(source.join(format!("api/{name}/src")));
    }
    let (mut count, mut undeclared) = (0, BTreeSet::new());
    while let Some(path) = files.pop() {
        if path.is_dir() {
            let entries = std::fs::read_dir(&path).unwrap();
            files.extend(entries.map(|entry| entry.unwrap().path()));
            continue;
        }
        let text = std::fs::read_to_string(&path).unwrap();
        for item in text.split("#[derive(").skip(1) {
            let (derives, item) = item.split_once(")]").unwrap();
            if !derives.contains("Deserialize") || derives.contains("Serialize") {
                continue;
            }
            let (_, item) = item.split_once("struct ").unwrap();
            let name: String = item.chars().take_while(|c| c.is_alphanumeric()).collect();
            let lines = item.lines().take_while(|line| !["}", ""].contains(line));
            let docs: Vec<_> =
                lines.filter_map(|line| line.trim_start().strip_prefix("/// ")).collect();
            let has_docs = |all: &String| docs.iter().all(|line| all.contains(line));
            if docs.is_empty() || !descriptions.iter().any(has_docs) {
                undeclared.insert(name);
            }
            count += 1;
        }
    }
    assert!(count > 50, "{count}");
    // These are the types of single fields.
    assert_eq!(Vec::from_iter(undeclared), ["LockoutBody", "PgpKeys"]);
}

const OPENAPI: &str = "sys/internal/specs/openapi";
