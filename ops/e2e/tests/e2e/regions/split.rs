//! Clusters that keep running beside a promoted one, and the clients of both.

use std::process::Command;

use conclave_sdk::{Client, Config, ConnectOptions, SeenEpoch};
use conclave_testkit::{Api, Regions, Service, free_ports, run, wait_until};
use serde_json::{Value, json};

#[test]
fn an_old_half_that_forgot_the_survivor_is_reported_avoided_and_fenced() {
    let builder = Regions::builder().voters("east", 1).replicas("east", 1).replicas("west", 1);
    let mut cluster = builder.replicas("gone", 1).start();
    let (east, west) = (cluster.api("east"), cluster.api("west"));
    cluster.kill("gone");
    cluster.isolate("west");
    east.retrying(&[400, 503]).post(REMOVE, json!({"server_id": "west-1"}));
    // The survivor knows neither the ID nor the key of this member.
    cluster.kill("east-2");
    east.retrying(&[400, 503]).post(REMOVE, json!({"server_id": "east-2"}));
    std::fs::remove_dir_all(cluster.nodes[1].directory().join("data")).unwrap();
    cluster.restart("east-2");
    // A promotion seals the node briefly, so it closes its connections a few seconds later. A write
    // that the proxy sent at that moment would have an unknown outcome.
    let mut idle = west.connect().unwrap();
    idle.write_all(&west.encode("GET", "sys/seal-status", &[], &[])).unwrap();
    promote(&cluster, "west", &[]);
    put(&cluster.api("east-2"), "old");
    idle.read_to_end(&mut Vec::new()).expect("the node closes the connection");
    clients_avoid_the_old_half(&cluster);

    cluster.kill("west");
    move_node(&mut cluster, 2);
    cluster.wait_for_state("west", |it| it["not_fenced"] == json!(["east-1", "east-2", "gone-1"]));
    wait_for_cause(&west, "not_fenced", true);
    assert!(run(&mut cluster.cli("west", &["status"])).contains("not yet fenced"));
    assert!(run(&mut region(&cluster, "west", &["status"])).contains("Not Yet Fenced"));
    assert!(west.metrics().contains("conclave_region_members_not_fenced 3"));
    crate::doctor::Doctor::new(&west).wait_for("not_fenced");
    for name in ["gone-1", "east-2"] {
        run(&mut region(&cluster, "west", &["forget", name]));
    }

    cluster.links.heal();
    cluster.wait_for_state("west", |state| member_count(state) == 3);
    wait_for_cause(&west, "not_fenced", false);
    wait_for_lost_write(&west, "old");
    crate::doctor::Doctor::new(&west).wait_until_clear("not_fenced");
}

fn clients_avoid_the_old_half(cluster: &Regions) {
    let (east, west) = (cluster.api("east"), cluster.api("west"));
    let addresses = [east.address.clone(), west.address.clone()];
    // The CLI has never used the old node's address.
    run(&mut cluster.cli("west", &["kv", "put", "secret/new", "a=b"]));
    let mut write = cluster.cli("east", &["kv", "put", "secret/new", "a=b"]);
    let refused = write.env("VAULT_MAX_RETRIES", "0").output().unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("older epoch"), "{refused:?}");
    let status = cluster.cli("east", &["status"]).output().unwrap();
    let text = String::from_utf8_lossy(&status.stdout);
    assert!(text.contains("older epoch") && text.contains("Ready"), "{status:?}");
    assert_eq!(status.status.code(), Some(1));
    run(write.env_remove("VAULT_MAX_RETRIES").env("VAULT_ADDR", addresses.join(",")));

    // A promoted copy with the same cluster ID does not lock the CLI out of the original.
    let file = cluster.directory().join(".cache/conclave/epochs");
    let saved = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, format!("9:00:00\n9{saved}")).unwrap();
    run(&mut cluster.cli("west", &["kv", "get", "secret/new"]));
    assert_eq!(std::fs::read_to_string(&file).unwrap(), format!("9:00:00\n{saved}"));

    let runtime = tokio::runtime::Runtime::new().unwrap();
    for options in [ConnectOptions::default(), ConnectOptions::default().with_http1_only()] {
        let seen = SeenEpoch::default();
        let write = |addresses: &[String]| {
            let config = Config::new(addresses.to_vec()).with_token(west.token());
            let options = options.clone().with_seen_epoch(seen.clone());
            let client = runtime.block_on(Client::connect_with(config, options)).unwrap();
            for _ in 0..3 {
                runtime.block_on(client.kv("secret").put("new", json!({}), None)).unwrap();
            }
        };
        write(&addresses[1..]);
        write(&addresses);
        let current = seen.export().unwrap();
        // The epoch of another cluster stays, and that of a rehearsal on a copy is dropped.
        seen.raise(&format!("9:00:00\n9{current}"));
        write(&addresses[1..]);
        assert_eq!(seen.export().unwrap(), format!("9:00:00\n{current}"));
        let forged = west.with_header("X-Conclave-Epoch", &format!("9{current}00"));
        forged.expect(503, "GET", "secret/data/new", Value::Null);
        west.get("secret/data/new");
    }

    let (port, config) = (free_ports(1).unwrap(), cluster.directory().join("proxy.json"));
    let listener = json!({"tcp": {"address": format!("127.0.0.1:{port}"), "tls_disable": true}});
    std::fs::write(&config, json!({"api_proxy": {}, "listener": listener}).to_string()).unwrap();
    let mut command = cluster.cli("", &["proxy", "-config", config.to_str().unwrap()]);
    command.env("VAULT_ADDR", addresses.join(","));
    let _proxy = Service::start(&mut command, port, &cluster.directory().join("proxy.log"));
    let proxy = Api::new(&format!("http://127.0.0.1:{port}"), west.token(), None);
    proxy.retrying(&[404]).get("secret/data/new");
    for _ in 0..4 {
        proxy.with_header("X-Conclave-Epoch", "1::").post("secret/data/new", json!({"data": {}}));
    }
    east.expect(404, "GET", "secret/data/new", Value::Null);
}

#[test]
fn rivals_raise_an_alarm_until_one_yields() {
    let builder = Regions::builder().voters("east", 1).replicas("west", 1);
    let mut cluster = builder.replicas("asia", 1).start();
    cluster.kill("east");
    cluster.isolate("west");
    std::thread::scope(|scope| {
        scope.spawn(|| promote(&cluster, "west", &[]));
        promote(&cluster, "asia", &[]);
    });
    // The operator's choice must hold against the higher term.
    let mut names = ["west-1", "asia-1"];
    names.sort_by_key(|name| {
        cluster.wait_for_state(name, |_| true)["servers"][name]["last_term"].as_u64().unwrap()
    });
    let [winner, loser] = names;
    put(&cluster.api(winner), "kept");
    put(&cluster.api(loser), "yielded");
    cluster.links.heal();
    cluster.restart("east");
    for node in &cluster.nodes {
        wait_for_cause(&node.api, "rival_cluster", true);
    }
    let state = cluster.wait_for_state(winner, |state| state["not_fenced"] == json!([loser]));
    assert_eq!(state["rivals"], json!([[loser]]));
    crate::doctor::Doctor::new(&cluster.api(winner)).wait_for("rival_cluster");
    assert!(!cluster.nodes[0].directory().join("data/set-aside-1").exists());
    let read = cluster.cli(winner, &["kv", "get", "secret/kept"]).output().unwrap();
    assert!(String::from_utf8_lossy(&read.stderr).contains("split into rivals"), "{read:?}");
    assert_eq!(region(&cluster, winner, &["status"]).output().unwrap().status.code(), Some(2));
    let fenced = cluster.api("east");
    wait_until("the advice", || {
        fenced
            .request("GET", "secret/data/kept", Value::Null)
            .1
            .to_string()
            .contains("region yield")
    });
    assert_eq!(fenced.get("sys/seal-status")["t"], 2);

    assert!(!region(&cluster, loser, &["yield", loser]).output().unwrap().status.success());
    run(&mut region(&cluster, loser, &["yield", winner]));
    wait_for_lost_write(&cluster.api(winner), "yielded");
    for node in &cluster.nodes {
        node.api.retrying(&[501, 503]).get("secret/data/kept");
        wait_for_cause(&node.api, "rival_cluster", false);
        wait_for_cause(&node.api, "not_fenced", false);
    }
    crate::doctor::Doctor::new(&cluster.api(winner)).wait_until_clear("rival_cluster");
}

#[test]
fn only_the_requested_region_keeps_votes() {
    let builder = Regions::builder().voters("east", 1).replicas("west", 1);
    let mut cluster = builder.replicas("asia", 1).start();
    cluster.kill("east");
    let plan = wait_for_plan(&cluster.api("west"));
    assert_eq!((&plan["voters"], &plan["failure_tolerance"]), (&json!(["west-1"]), &json!(0)));
    let [chosen, other] =
        if plan["chosen"] == "west-1" { ["west", "asia"] } else { ["asia", "west"] };
    let submit = |status, region: &str| {
        let body = json!({"key": cluster.shares[0], "region": region});
        cluster.api(chosen).expect(status, "PUT", PROMOTE, body);
    };
    submit(400, "east");
    submit(200, other);
    submit(400, chosen);
    let output = promote(&cluster, chosen, &["-region", other]);
    for text in ["Failure Tolerance", "Shares Valid At", "also votes until"] {
        assert!(output.contains(text), "{output}");
    }
    cluster.wait_for_state(other, |state| {
        state["voters"] == json!([format!("{other}-1")]) && state["voter_region"] == other
    });
}

#[test]
fn a_promoted_copy_is_a_rival_although_its_original_is_down() {
    let mut cluster = Regions::builder().voters("east", 1).replicas("west", 1).start();
    let (east, west) = (cluster.api("east"), cluster.api("west"));
    let [data, copy] = ["data", "copy"].map(|name| cluster.nodes[1].directory().join(name));
    cluster.nodes[1].stop().unwrap();
    run(Command::new("cp").arg("-a").args([&data, &copy]));
    cluster.restart("west");
    // A node saves its peers' progress once a second. The second save has the first write.
    let progress = || std::fs::read(cluster.nodes[0].directory().join("data/node/seen")).ok();
    for name in ["later", "last"] {
        let saved = progress();
        put(&east, name);
        west.retrying(&[501, 503]).get(&format!("secret/data/{name}"));
        wait_until("the saved progress", || progress() != saved);
    }
    cluster.wait_for_state("east", |state| state["healthy"] == true);

    cluster.kill("west");
    cluster.isolate("west");
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&copy, &data).unwrap();
    move_node(&mut cluster, 1);
    promote(&cluster, "west", &[]);
    // The restart leaves only the stored evidence.
    cluster.restart("east");
    cluster.links.heal();
    wait_for_cause(&east, "rival_cluster", true);
    put(&east, "still");
}

#[test]
fn a_recovered_cluster_fences_its_lost_members_and_gets_their_writes() {
    let builder = Regions::builder().voters("east", 1).replicas("west", 1);
    let mut cluster = builder.replicas("asia", 1).start();
    let (east, west) = (cluster.api("east"), cluster.api("west"));
    cluster.kill("west");
    put(&east, "replicated");
    cluster.api("asia").retrying(&[503]).get("secret/data/replicated");
    cluster.nodes[2].stop().unwrap();
    cluster.isolate("east");
    offline(&cluster, 1, &["recover", "--confirm"]);
    cluster.restart("west");
    cluster.wait_for_state("west", |it| it["not_fenced"] == json!(["asia-1", "east-1"]));
    wait_for_cause(&west, "not_fenced", true);

    offline(&cluster, 2, &["rejoin", "--yes"]);
    cluster.restart("asia");
    wait_for_lost_write(&west, "replicated");
    cluster.wait_for_state("west", |it| it["not_fenced"] == json!(["east-1"]));

    put(&east, "acknowledged");
    cluster.links.heal();
    wait_for_lost_write(&west, "acknowledged");
    wait_for_cause(&west, "not_fenced", false);
    assert!(cluster.nodes[0].directory().join("data/set-aside-1").exists());
}

/// The rehearsal runs at its originals' addresses, where an unmarked copy always fences production.
#[test]
fn a_marked_rehearsal_fences_nobody_and_turns_no_client_away() {
    let builder = Regions::builder().voters("east", 1).replicas("west", 2);
    let mut cluster = builder.replicas("asia", 1).start();
    let east = cluster.api("east");
    cluster.kill("asia");
    cluster.isolate("west");
    let plan = wait_for_plan(&cluster.api("west"));
    let contacted = if plan["chosen"] == "west-1" { "west-2" } else { "west-1" };
    for (status, rehearsal) in [(200, true), (400, false)] {
        let body = json!({"key": cluster.shares[usize::from(!rehearsal)], "rehearsal": rehearsal});
        cluster.api(contacted).expect(status, "PUT", PROMOTE, body);
    }
    assert!(promote(&cluster, contacted, &["-rehearsal"]).contains("are a rehearsal"));
    for node in &cluster.nodes[1..3] {
        node.api
            .retrying(&[503])
            .wait_for("sys/seal-status", |status| status["pause_cause"] == "drill");
    }
    offline(&cluster, 3, &["recover", "--confirm", "--rehearsal"]);
    // The mark and the new membership are in effect before the first start.
    let again = offline(&cluster, 3, &["recover", "--confirm"]);
    assert!(again.contains("It is a rehearsal") && !again.contains("is cut off"), "{again}");
    cluster.links.heal();
    cluster.restart("asia");
    cluster.restart("west");

    for copy in ["west", "asia"] {
        let api = cluster.api(copy);
        put(&api, "rehearsed");
        run(&mut cluster.cli(copy, &["kv", "get", "secret/rehearsed"]));
        assert!(run(&mut cluster.cli(copy, &["status"])).contains("by drill"));
        let refusal = api.expect(400, "POST", "sys/resume", json!({"force": true}));
        assert!(refusal.to_string().contains("drill or rehearsal"), "{refusal}");
        cluster.wait_for_state(copy, |state| state["not_fenced"] == json!([]));
        wait_until("production's calls", || {
            let metrics = api.metrics();
            let count =
                metrics.lines().find_map(|it| it.strip_prefix("conclave_peer_refused_total "));
            count.is_some_and(|count| count.parse::<u64>().unwrap() > 10)
        });
    }
    run(cluster.cli("east", &["kv", "put", "secret/real", "a=b"]).env("VAULT_MAX_RETRIES", "0"));
    assert!(!cluster.directory().join(".cache/conclave/epochs").exists());
    east.expect(404, "GET", "secret/data/rehearsed", Value::Null);
    wait_for_cause(&east, "rival_cluster", false);
}

/// Runs a command of `conclaved` on a stopped node.
fn offline(cluster: &Regions, index: usize, arguments: &[&str]) -> String {
    let node = &cluster.nodes[index];
    run(Command::new(&node.program).args(arguments).arg("--config").arg(&node.config_file))
}

/// Starts a stopped node on another cluster address.
fn move_node(cluster: &mut Regions, index: usize) {
    let node = &mut cluster.nodes[index];
    node.cluster_address = format!("127.0.0.1:{}", free_ports(1).unwrap());
    cluster.links.interpose(index, node).unwrap();
    let name = node.name.clone();
    cluster.restart(&name);
}

fn promote(cluster: &Regions, selector: &str, flags: &[&str]) -> String {
    wait_for_plan(&cluster.api(selector));
    let file = cluster.directory().join(format!("share-{selector}"));
    std::fs::write(&file, &cluster.shares[1]).unwrap();
    let (keys, input) = ([&*cluster.shares[0], "-"], std::fs::File::open(file).unwrap());
    run(region(cluster, selector, &["promote"]).args(flags).args(keys).stdin(input))
}

fn region(cluster: &Regions, selector: &str, arguments: &[&str]) -> Command {
    cluster.cli(selector, &[&["operator", "region"], arguments].concat())
}

fn put(api: &Api, name: &str) {
    api.retrying(&[501, 503]).post(&format!("secret/data/{name}"), json!({"data": {"value": 1}}));
}

fn member_count(state: &Value) -> usize {
    state["servers"].as_object().unwrap().len()
}

fn wait_for_plan(api: &Api) -> Value {
    api.retrying(&[503]).wait_for(PROMOTE, |plan| plan["possible"] == true)
}

#[track_caller]
fn wait_for_cause(api: &Api, cause: &str, is_present: bool) {
    wait_until(cause, || {
        let (status, health) = api.request("GET", "sys/health", Value::Null);
        status != 0 && health.to_string().contains(cause) == is_present
    });
}

#[track_caller]
fn wait_for_lost_write(api: &Api, name: &str) {
    api.retrying(&[503]).wait_for("sys/storage/raft/region/lost-writes", |report| {
        report["data"]["writes"].as_array().into_iter().flatten().any(|it| it["key"] == name)
    });
}

const PROMOTE: &str = "sys/storage/raft/region/promote";
const REMOVE: &str = "sys/storage/raft/remove-peer";
