//! Policy, storage and audit see the same path.

use proptest::prelude::*;

use super::*;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// A name is either refused, or it is a distinct secret that the log and deny rules identify by
    /// exactly that name.
    #[test]
    fn the_logged_path_is_the_authorized_and_stored_path(
        names in prop::collection::btree_set(spelling(), 1..32),
    ) {
        let (bench, node) = node();
        let mut taken = Vec::new();
        for name in names {
            let path = format!("secret/data/{name}");
            match node.write(&bench, &path, &json!({"data": {"name": name}})) {
                Ok(written) => prop_assert_eq!(&written["version"], 1, "{} collides", name),
                Err(refused) => {
                    prop_assert_eq!(refused.code, ErrorCode::InvalidRequest, "{}", name);
                    continue;
                }
            }
            let logged = node.records("file/").pop().unwrap();
            prop_assert_eq!(&logged["request"]["path"], &path);
            taken.push(name);
        }
        let Some(denied) = taken.first() else { return Ok(()) };
        let stored = node.call(&bench, Operation::Scan, "secret/metadata", &Value::Null).unwrap();
        let mut stored: Vec<String> = serde_json::from_value(stored["keys"].clone()).unwrap();
        stored.sort();
        prop_assert_eq!(&stored, &taken);

        let token = reader_of_all_but(&bench, denied);
        for name in &taken {
            let request = bench.request(Operation::Read, &format!("secret/data/{name}"), b"");
            let read = node.send(&Request { token: Some(Token::new(token.clone())), ..request });
            let read = read.map(|secret| secret["data"]["name"].clone()).map_err(|error| error.code);
            let due = if name == denied { Err(ErrorCode::PermissionDenied) } else { Ok(json!(name)) };
            prop_assert_eq!(read, due);
        }
    }
}

/// Names made of few pieces, so that a case often has two that a decoder could confuse.
fn spelling() -> impl Strategy<Value = String> {
    const PIECES: &[&str] = &[
        "a", "A", "%61", "%", "/", "%2f", ".", "..", " ", "\\", "\0", "é", "e\u{301}", "\u{200b}",
    ];
    let pieces = prop::collection::vec(prop::sample::select(PIECES), 1..4);
    pieces.prop_map(|pieces| ["a".to_owned(), pieces.concat()].concat())
}

fn reader_of_all_but(bench: &Bench, name: &str) -> String {
    let token = weak_token(bench);
    let rules = json!({"path": {
        "secret/data/*": {"capabilities": ["read"]},
        format!("secret/data/{name}"): {"capabilities": ["deny"]},
    }});
    bench.write("sys/policies/acl/weak", &json!({"policy": rules.to_string()})).unwrap();
    token
}
