//! CORS on three nodes: the rules are written at one node, and each applies them from its own state.

use conclave_testkit::{Node, Response};
use serde_json::{Value, json};

use crate::nodes::dev;

const ORIGIN: &str = "https://ui.example";
const CONFIG: &str = "sys/config/cors";

#[test]
fn every_node_applies_the_rules_from_its_own_state() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = dev(directory.path());
    for node in &cluster.nodes {
        let response = preflight(node, ORIGIN);
        assert!(response.status == 405 && !has(&response, "access-control-"), "{response:?}");
    }
    let rules = json!({"allowed_origins": ORIGIN, "allowed_headers": "X-Own"});
    cluster.nodes[0].api.expect(204, "POST", CONFIG, rules);
    let allows_origin = format!("access-control-allow-origin: {ORIGIN}");
    for node in &cluster.nodes {
        // A read returns only when the node has applied every earlier write.
        node.api.expect(200, "GET", CONFIG, Value::Null);
        let response = preflight(node, ORIGIN);
        assert!(response.status == 204 && has(&response, &allows_origin), "{response:?}");
        let allowed = response.header("access-control-allow-headers");
        assert!(allowed.is_some_and(|names| names.ends_with(",X-Own")), "{response:?}");
        let response = preflight(node, "https://evil.example");
        assert!(response.status == 403 && !has(&response, "access-control-"), "{response:?}");
        let response =
            node.api.with_token("").send_raw("GET", "sys/health", &[("origin", ORIGIN)], b"");
        let response = response.unwrap();
        assert!(has(&response, &allows_origin) && has(&response, "vary: Origin"), "{response:?}");
    }
    cluster.nodes[1].api.expect(204, "DELETE", CONFIG, Value::Null);
    for node in &cluster.nodes {
        node.api.expect(200, "GET", CONFIG, Value::Null);
        assert_eq!(preflight(node, ORIGIN).status, 405);
    }
}

fn preflight(node: &Node, origin: &str) -> Response {
    let headers = [("origin", origin), ("access-control-request-method", "POST")];
    node.api.with_token("").send_raw("OPTIONS", "secret/data/app", &headers, b"").unwrap()
}

/// Whether a header line starts with `prefix`.
fn has(response: &Response, prefix: &str) -> bool {
    response.headers.iter().any(|line| line.starts_with(prefix))
}
