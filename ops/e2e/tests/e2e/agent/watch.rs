//! Templates follow changes without polling.

use super::*;

fn start(cluster: &Cluster, interval: &str, contents: &str) -> Agent {
    let settings = format!("template_config {{ static_secret_render_interval = {interval:?} }}");
    Agent::start(cluster, &format!("{AUTH}{}{settings}", template("out", contents, "")))
}

#[test]
fn changes_are_rendered_long_before_the_next_poll() {
    let cluster = cluster(1);
    let api = cluster.api();
    api.post("sys/namespaces/team", json!({}));
    api.post("team/sys/mounts/old", json!({"type": "kv"}));
    api.post("team/old/b", json!({"key": "0"}));
    put(&cluster, "app/a", json!({"key": "0"}));
    let contents = "a={{ (secret `secret/data/app/a`).Data.data.key }} \
        b={{ (secret `team/old/b`).Data.key }} {{ secrets `secret/folder` }}";
    let agent = start(&cluster, "24h", contents);
    agent.expect("out", "a=0 b=0");
    for round in ["1", "2", "3"] {
        put(&cluster, "app/a", json!({"key": round}));
        agent.expect("out", &format!("a={round}"));
        api.post("team/old/b", json!({"key": round}));
        agent.expect("out", &format!("b={round}"));
        put(&cluster, &format!("folder/name{round}"), json!({}));
        agent.expect("out", &format!("name{round}"));
        if round == "1" {
            api.post("auth/token/revoke", json!({"token": agent.next("token", "")}));
        }
    }
}

#[test]
fn a_token_that_may_not_watch_polls() {
    let cluster = cluster(1);
    let policy = r#"path "secret/*" { capabilities = ["read"] }"#;
    cluster.api().post("sys/policies/acl/app", json!({"policy": policy}));
    put(&cluster, "a", json!({"key": "old"}));
    let agent = start(&cluster, "1s", "{{ (secret `secret/a`).Data.data.key }}");
    agent.expect("output", "polling secret/");
    put(&cluster, "a", json!({"key": "new"}));
    agent.expect("out", "new");
}
