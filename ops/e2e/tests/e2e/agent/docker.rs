//! Replays the requests that a Swarm manager sends to a secret provider.

use super::*;

#[test]
#[ignore = "needs curl, postgres"]
fn a_service_reads_only_its_own_paths() {
    let cluster = cluster(1);
    let postgres = rotation::database(&cluster, 3600);
    put(&cluster, "web/tls", json!({"key": "canary"}));
    let config = r#"docker_plugin {
        socket = "plugin"
        service "*" { paths = ["secret/{{service}}/*"] }
        service "web" { paths = ["database/creds/app"] }
    }"#;
    let agent = Agent::start(&cluster, &[AUTH, config].concat());
    let manifest = agent.curl("plugin", "/Plugin.Activate", &["-XPOST"]).1;
    assert_eq!(
        (manifest, agent.mode("plugin")),
        (json!({"Implements": ["secretprovider"]}), 0o600)
    );
    let get = |service: &str, task: &str, path: &str, field: &str| {
        let request = json!({
            "SecretName": "name", "SecretLabels": {"conclave.path": path, "conclave.field": field},
            "ServiceName": service, "ServiceID": "id", "TaskID": task, "TaskImage": "nginx",
            "ServiceLabels": {"com.docker.stack.namespace": "shop"}, "ServiceEndpointSpec": {},
        });
        let body =
            agent.curl("plugin", "/SecretProvider.GetSecret", &["-d", &request.to_string()]).1;
        let value = body["Value"].as_str().ok_or_else(|| body["Err"].to_string())?;
        assert_eq!(body["DoNotReuse"], true);
        let value = data_encoding::BASE64.decode(value.as_bytes()).unwrap();
        Ok::<_, String>(String::from_utf8(value).unwrap())
    };
    assert_eq!(get("web", "1", "secret/web/tls", "key").unwrap(), "canary");
    for (service, path, field, expected) in [
        ("web", "secret/web/tls", "other", "has no field"),
        ("api", "secret/web/tls", "key", "may not read"),
        ("api", "secret/api/../web/tls", "key", "may not read"),
        ("api", "database/creds/app", "password", "may not read"),
        ("*", "secret/web/tls", "key", "may not read"),
        ("data", "secret/data/web/tls", "key", "cannot read"),
    ] {
        assert!(get(service, "1", path, field).unwrap_err().contains(expected), "{service} {path}");
    }
    let leased = |task, field| get("web", task, "database/creds/app", field).unwrap();
    postgres.query_as(&leased("1", "username"), &leased("1", "password"), "SELECT 1").unwrap();
    assert_ne!(leased("1", "username"), leased("2", "username"));
    assert!(!agent.read("output").contains("canary"));
}
