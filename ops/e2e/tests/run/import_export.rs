//! `conclave kv import` and `conclave kv export`.

use std::fs;

use conclave_e2e::{Cluster, run};
use serde_json::json;

use crate::fail;

#[test]
fn values_survive_every_syntax_and_a_shell() {
    let cluster = Cluster::start(1);
    let (api, file) = (cluster.api(), cluster.directory().join("saved"));
    let awkward = "it's \"$HOME\" $(echo a) `echo b` \\n #\r\n é 🔑";
    let data = json!({"A": awkward, "EMPTY": "", "PIN": "007", "NO": "no"});
    api.post("secret/data/app", json!({"data": data}));
    api.post("sys/mounts/old", json!({"type": "kv"}));
    for syntax in ["env", "shell", "json", "yaml"] {
        let text = run(&mut cluster.cli(&["kv", "export", "-syntax", syntax, "secret/app"]));
        let utf16: Vec<u8> =
            format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(&file, utf16).unwrap();
        run(&mut cluster.cli(&["kv", "import", "-mount=old", syntax, "saved"]));
        assert_eq!(api.get(&format!("old/{syntax}"))["data"], data, "{syntax}");
    }
    let script = r#"eval "$(conclave kv export -syntax=shell old/env)"; printenv A"#;
    assert_eq!(run(cluster.command("sh").args(["-c", script])), awkward);

    for broken in ["", "A=1\nB='canary", "{\"a\": canary}", "a: [canary"] {
        fs::write(&file, broken).unwrap();
        assert_eq!(fail(&mut cluster.cli(&["kv", "import", "secret/app", "saved"])).0, 1);
    }
    assert_eq!(api.get("secret/data/app")["data"]["data"], data);

    api.post("old/names", json!({"a; echo b": "canary"}));
    assert!(fail(&mut cluster.cli(&["kv", "export", "old/names"])).1.contains("variable name"));
}
