//! `exec` and `env_template`.

use super::*;

#[test]
fn the_child_is_restarted_and_gets_signals_and_sets_the_exit_code() {
    let cluster = cluster(1);
    let script = "trap 'echo stop; exit' USR2; trap 'echo hup' HUP; trap 'exit 7' TERM; \
                  echo \"start $KEY\"; while :; do sleep 0.1; done";
    for command in [json!(["sh", "-c", script]), json!([script])] {
        put(&cluster, "app", json!({"key": "$(one)"}));
        let config = format!(
            r#"{AUTH}
            template_config {{ static_secret_render_interval = "300ms" }}
            env_template "KEY" {{ contents = "{{{{ (secret `secret/app`).Data.data.key }}}}" }}
            exec {{
              command = {command}
              restart_stop_signal = "SIGUSR2"
              child_process_stdout = "child"
            }}"#
        );
        let mut agent = Agent::start(&cluster, &config);
        agent.expect("child", "start");
        put(&cluster, "app", json!({"key": "two"}));
        agent.expect("child", "two");
        agent.signal(Signal::HUP);
        assert_eq!(agent.expect("child", "hup\n"), "start $(one)\nstop\nstart two\nhup\n");
        agent.signal(Signal::TERM);
        assert_eq!(agent.exit_code(), 7);
    }
}
