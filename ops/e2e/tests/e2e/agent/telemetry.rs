//! Metrics under Vault's names, and the log level.

use std::net::UdpSocket;

use super::*;

#[test]
#[ignore = "needs curl"]
fn metrics_are_scraped_and_pushed_and_the_log_level_is_reloaded() {
    let cluster = cluster(1);
    put(&cluster, "a", json!({}));
    let servers = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
    let [statsd, datadog] = servers.each_ref().map(|server| server.local_addr().unwrap());
    let config = format!(
        r#"{AUTH}{}
        listener "unix" {{ address = "socket" }}
        disable_keep_alives = ["templating"]
        telemetry {{
          statsd_address = "{statsd}"
          dogstatsd_addr = "{datadog}"
          dogstatsd_tags = ["team:shop"]
          metrics_prefix = "app"
          prefix_filter = ["-app.agent.cache"]
          disable_hostname = true
        }}"#,
        template("out", "{{ (secret `secret/a`).Renewable }}", ""),
    );
    let agent = Agent::start(&cluster, &config);
    agent.expect("out", "false");
    agent.next("token", "");
    assert_eq!(agent.curl("socket", "/v1/secret/data/a", &[]).0, 403);
    let text = agent.curl("socket", "/agent/v1/metrics?format=prometheus", &[]).1.to_string();
    for line in ["app_agent_authenticated 1", "app_agent_proxy_client_error 1"] {
        assert!(text.contains(line), "{line}");
    }
    assert!(!text.contains("app_agent_cache") && !agent.read("output").contains("no effect"));
    for (server, line) in servers.iter().zip(["1|c\n", "1|c|#team:shop\n"]) {
        server.set_nonblocking(true).unwrap();
        wait_for("the metric", || {
            let mut packet = [0; 2048];
            let length = server.recv(&mut packet).ok()?;
            let lines = String::from_utf8_lossy(&packet[..length]).into_owned();
            lines.contains(&format!("app.agent.auth.success:{line}")).then_some(())
        });
    }

    fs::write(agent.path("agent.hcl"), agent.read("agent.hcl") + "\nlog_level = \"debug\"")
        .unwrap();
    agent.signal(Signal::HUP);
    agent.expect("output", "fetched secret/a");
}
