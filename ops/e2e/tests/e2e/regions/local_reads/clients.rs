//! The SDK, the CLI and the agent.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::{fs, thread};

use conclave_sdk::{
    Client, Config, ConnectOptions, ErrorCode, LastWrite, ReadLevel, with_state_age,
};
use conclave_testkit::{Service, free_port, run};
use tokio::runtime::Runtime;

use super::*;

#[test]
fn the_sdk_honors_each_read_level_over_grpc_and_http() {
    let (mut cluster, runtime) = (start("10m", "1h"), Runtime::new().unwrap());
    let (east, west) = (cluster.api("east"), cluster.api("west"));
    east.post("sys/mounts/transit", json!({"type": "transit"}));
    east.post("transit/keys/k", json!({}));
    let shared = ConnectOptions::default().with_last_write(LastWrite::default());
    let connect = |api: &Api, options| {
        let config = Config { discover: false, ..Config::new([&api.address]) };
        runtime.block_on(Client::connect_with(config.with_token(api.token()), options)).unwrap()
    };
    let get = |client: &Client, level| {
        let kv = client.kv("secret").with_read_level(level);
        let (secret, age) = runtime.block_on(with_state_age(kv.get("app", None)));
        (secret.unwrap().unwrap().version, age)
    };
    let writer = connect(&east, shared.clone()).kv("secret");
    let readers = [shared.clone(), shared.with_http1_only()].map(|options| connect(&west, options));

    delay_replication(&cluster);
    for reader in &readers {
        assert_eq!((write(&east).0, None), get(reader, ReadLevel::default()));
        wait_until("a stale read", || write(&east).0 > get(reader, ReadLevel::Stale).0);
        let (written, index) = write(&east);
        assert_eq!(written, get(reader, ReadLevel::AtRevision(index.parse().unwrap())).0);
        let own = runtime.block_on(writer.put("app", json!({"a": "b"}), None)).unwrap();
        assert_eq!(own.version, get(reader, ReadLevel::Stale).0);
    }

    cut_off(&cluster);
    for reader in &readers {
        assert!(get(reader, ReadLevel::Stale).1.is_some());
        let stale = reader.with_read_level(ReadLevel::Stale);
        assert_eq!(runtime.block_on(stale.kv("secret").list("")).unwrap(), ["app"]);
        runtime.block_on(stale.transit("transit").encrypt("k", b"hi")).unwrap();
    }
    let mut config = Config::new([&west.address]).with_token(west.token());
    (config.discover, config.retry.attempts_max) = (false, 1);
    let strict = runtime.block_on(Client::connect(config)).unwrap().kv("secret");
    let error = runtime.block_on(strict.get("app", None)).unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::Unavailable));

    // A client of both nodes uses the replica only once the voter is gone.
    let clients = [ConnectOptions::default(), ConnectOptions::default().with_http1_only()];
    let clients = clients.map(|options| {
        let config = Config::new([&east.address, &west.address]).with_token(west.token());
        runtime.block_on(Client::connect_with(config, options)).unwrap()
    });
    let latest = (write(&east).0, None);
    for client in &clients {
        wait_until("current reads", || (0..6).all(|_| get(client, ReadLevel::Stale) == latest));
    }
    cluster.kill("east");
    assert!(clients.iter().all(|client| get(client, ReadLevel::Stale).1.is_some()));
}

#[test]
fn the_cli_and_the_agent_use_the_nearest_current_node() {
    let mut cluster = start("1s", "1h");
    let (east, west) = (cluster.api("east"), cluster.api("west"));
    let addresses = format!("{},{}", distant(&east), west.address);
    let cli = |cluster: &Regions, arguments: &[&str]| {
        run(cluster.cli("west", arguments).env("CONCLAVE_ADDR", &addresses)).trim().to_owned()
    };
    let get = ["kv", "get", "-field=password", "secret/app"];
    wait_until("near reads", || {
        let before = metric(&west, "conclave_local_reads_total");
        (0..4).for_each(|_| assert_eq!(cli(&cluster, &get), "s3cr3t"));
        metric(&west, "conclave_local_reads_total") >= before + 4
    });
    // From here on, the value shows which node served a read.
    cut_off(&cluster);
    east.post(SECRET, json!({"data": {"password": "east"}}));
    wait_until("current reads", || (0..4).all(|_| cli(&cluster, &get) == "east"));

    let [config, token, output] =
        ["agent.json", "token", "output"].map(|name| cluster.directory().join(name));
    fs::write(&token, west.token()).unwrap();
    let template = r#"{{ with secret "secret/app" }}{{ .Data.data.password }}{{ end }}"#;
    let settings = json!({
        "exit_after_auth": true,
        "vault": {"discover": false},
        "auto_auth": {"method": {"type": "token_file", "config": {"token_file_path": token}}},
        "template": {"contents": template, "destination": output},
    });
    fs::write(&config, settings.to_string()).unwrap();
    wait_until("a current template", || {
        cli(&cluster, &["agent", "-config", config.to_str().unwrap()]);
        fs::read_to_string(&output).unwrap() == "east"
    });

    // The write fails over, and the next command does not accept the replica's older state.
    cli(&cluster, &["kv", "put", "secret/app", "password=own"]);
    assert_eq!(cli(&cluster, &get), "own");
    cluster.kill("west");
    assert_eq!(cli(&cluster, &get), "own");
}

#[test]
fn the_proxy_reads_nearby_but_never_misses_a_write_that_it_forwarded() {
    let cluster = start("1s", "1h");
    let (east, west) = (cluster.api("east"), cluster.api("west"));

    let (port, config) = (free_port(), cluster.directory().join("proxy.json"));
    let listener = json!({"tcp": {"address": format!("127.0.0.1:{port}"), "tls_disable": true}});
    let settings = json!({"vault": {"discover": false}, "api_proxy": {}, "listener": listener});
    fs::write(&config, settings.to_string()).unwrap();
    let mut command = cluster.cli("west", &["proxy", "-config", config.to_str().unwrap()]);
    command.env("CONCLAVE_ADDR", format!("{},{}", distant(&east), west.address));
    let _proxy = Service::start(&mut command, port, &cluster.directory().join("proxy.log"));

    let proxy = Api::new(&format!("http://127.0.0.1:{port}"), west.token(), None);
    wait_until("near reads", || (0..4).all(|_| age(&read(&proxy)).is_some()));
    cut_off(&cluster);
    wait_until("current reads", || write(&east).0 == version(&read(&proxy)));
    assert_eq!(write(&proxy).0, version(&read(&proxy)));
}

/// The URL of a proxy that delays a node's traffic.
#[expect(clippy::disallowed_methods, reason = "the threads end with the test program")]
fn distant(node: &Api) -> String {
    let (listener, target) =
        (TcpListener::bind("127.0.0.1:0").unwrap(), node.authority().to_owned());
    let url = format!("http://{}", listener.local_addr().unwrap());
    let relay = |from: &TcpStream, to: &TcpStream| {
        let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
        thread::spawn(move || {
            let mut buffer = [0; 8192];
            while let Ok(length @ 1..) = from.read(&mut buffer) {
                thread::sleep(Duration::from_millis(40));
                let _ = to.write_all(&buffer[..length]);
            }
            to.shutdown(Shutdown::Both)
        });
    };
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(server) = TcpStream::connect(&target) else { return };
            relay(&client, &server);
            relay(&server, &client);
        }
    });
    url
}
