//! The ways to name a namespace, each run with `vault agent` too.

use conclave_e2e::Api;

use super::*;

#[test]
#[ignore = "needs vault"]
fn namespaces_apply_as_with_vault_agent() {
    let cluster = cluster(1);
    let api = cluster.api();
    api.post("sys/namespaces/team", json!({}));
    api.post("team/sys/mounts/kv", json!({"type": "kv-v2"}));
    api.post("team/kv/data/app", json!({"data": {"key": "one"}}));
    create_role(&cluster, "team/");
    let namespace = r#"namespace = "team/""#;
    for (method, prepends, in_template, through_proxy) in [
        (namespace, false, "kv/app", "team/kv/data/app"),
        (namespace, true, "kv/app", "kv/data/app"),
        (r#"mount_path = "team/auth/approle""#, false, "team/kv/data/app", "team/kv/data/app"),
    ] {
        let contents = format!("{{{{ (secret `{in_template}`).Data.data.key }}}}");
        for program in [program("vault"), built("conclave")] {
            let auth = AUTH.replace("\"approle\" {", &format!("\"approle\" {{ {method}"));
            let config = auth.clone() + &template("a", &contents, "");
            Agent::new(&cluster, &program, "agent", &config).spawn().expect("a", "one");

            let address = format!("127.0.0.1:{}", conclave_testkit::free_port());
            let config = format!(
                r#"{auth}
                api_proxy {{ use_auto_auth_token = true prepend_configured_namespace = {prepends} }}
                listener "tcp" {{ address = "{address}" tls_disable = true }}"#
            );
            let _proxy = Agent::new(&cluster, &program, "proxy", &config).spawn();
            let proxy = Api::new(&format!("http://{address}"), "", None);
            // Vault's proxy forwards requests without a token until it has logged in.
            proxy.retrying(&[403, 503]).wait_for_status(through_proxy, 200);
        }
    }
}
