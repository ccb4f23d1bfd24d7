//! Objects that only a system route's handler can name.

use serde_json::json;

use super::{bench, history, rows};

#[test]
fn a_change_counts_once_under_each_name_of_its_object() {
    let bench = bench();
    let id = &bench.write("identity/entity", &json!({"name": "Ada"})).unwrap()["id"];
    bench.write("identity/entity", &json!({"id": id, "name": "Eve"})).unwrap();
    let accessor = &bench.read("sys/auth/approle").unwrap()["accessor"];
    let alias = json!({"name": "ci", "mount_accessor": accessor, "canonical_id": id});
    bench.write("identity/entity-alias", &alias).unwrap();
    bench.write("sys/remount", &json!({"from": "kv", "to": "moved"})).unwrap();
    for (path, count) in [
        ("identity/entity/name/ada", 2),
        ("identity/entity/name/eve", 2),
        (&format!("identity/entity/id/{}", id.as_str().unwrap()), 3),
        ("sys/mounts/moved", 1),
    ] {
        let entries = rows(&history(&bench, path)["entries"], "action count");
        assert_eq!(entries, [format!("write {count}")], "{path}");
    }
}
