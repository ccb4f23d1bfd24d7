//! Starts the servers for the console's browser tests, which are in `client/ui/e2e`, and runs them.

use std::collections::BTreeMap;

use conclave_e2e::{Cluster, Node, built};
use conclave_fakes::{Azure, Google};
use conclave_testkit::{Moto, Postgres, Regions, Slapd, parent_of};
use serde_json::{Value, json};

use crate::browser;

#[test]
#[ignore = "needs chromium, moto, node, postgres, slapd"]
fn every_flow_works_in_chromium() {
    let (azure, google) = (Azure::start(), Google::start());
    let endpoints =
        ["AZURE_AUTHORITY_HOST", "AZURE_GRAPH_ENDPOINT", "AZURE_RESOURCE_MANAGER_ENDPOINT"];
    let services = ["api", "iam", "iamcredentials", "crm", "compute", "oauth2", "sts"];
    let cluster =
        Cluster::start_in(&endpoints.map(|name| (name, &*azure.url)), 3, &["--plain-http"], "");
    let (postgres, moto) = (Postgres::start(), Moto::start(cluster.directory()));
    let uninitialized = uninitialized_node(&cluster);
    let slapd = Slapd::start(cluster.directory());
    let regions = Regions::builder().voters("east", 1).replicas("west", 1).zone("east", "a");
    let local_reads = json!({"max_staleness": "2s", "outage_allowance": "1h"});
    let regions = regions.configure("", json!({"ui": true, "local_reads": local_reads})).start();
    let west = regions.api("west");
    let pids: BTreeMap<_, _> =
        cluster.nodes.iter().map(|node| (&node.api.address, node.pid)).collect();
    let servers = json!({
        "address": cluster.follower().address,
        "token": Cluster::TOKEN,
        "pids": pids,
        "uninitialized": {"address": uninitialized.api.address, "pid": uninitialized.pid},
        "regions": {
            "west": west.address,
            "token": west.token(),
            "pids": {"east": regions.nodes[0].pid, "west": regions.nodes[1].pid},
        },
        "aws": {
            "access_key": moto.access_key, "secret_key": moto.secret_key,
            "iam_endpoint": moto.endpoint, "sts_endpoint": moto.endpoint,
        },
        "azure": {"tenant_id": "tenant", "client_id": "root", "identity_token_audience": "entra"},
        "gcp": {
            "credentials": google.state().key_file(&google.url),
            "custom_endpoint": services.map(|name| format!("{name}={}", google.url)),
        },
        "ldap": {"config": slapd.config::<Value>(), "username": "alice", "password": Slapd::PASSWORD},
        "postgres": {
            "Connection URL": postgres.connection_url(),
            "Username": Postgres::SUPERUSER,
            "Password": Postgres::PASSWORD,
        },
    });
    let status = browser::flows("e2e/main.js", cluster.directory(), servers).status();
    assert!(status.expect("node starts").success());
    // The flows kill the nodes outside the cluster, and whichever node leads it.
    regions.nodes.iter().chain([&uninitialized]).for_each(|node| node.watchdog().expect_exit());
    if let Some(killed) = cluster.nodes.iter().find(|node| parent_of(node.pid).is_none()) {
        killed.watchdog().expect_exit();
    }
}

fn uninitialized_node(cluster: &Cluster) -> Node {
    let directory = cluster.directory().join("new");
    let mut node = Node::new(&built("conclaved"), &directory, "new").expect("a node");
    node.configure(&json!({"ui": true})).and_then(|()| node.start()).expect("conclaved starts");
    node.wait_until_listening();
    node
}

#[test]
fn configured_headers_are_sent_with_the_pages() {
    use std::io::Write;

    let cluster = Cluster::start_in(&[], 1, &["--plain-http"], "");
    let api = cluster.api();
    api.post("sys/config/ui/headers/Referrer-Policy", json!({"values": ["origin", "same-origin"]}));
    let mut stream =
        std::net::TcpStream::connect(api.address.trim_start_matches("http://")).unwrap();
    stream.write_all(b"GET /ui/ HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").unwrap();
    let page = std::io::read_to_string(stream).unwrap().to_lowercase();
    let values = page.lines().filter_map(|line| line.strip_prefix("referrer-policy: "));
    assert_eq!(Vec::from_iter(values), ["origin", "same-origin"], "{page}");
}
