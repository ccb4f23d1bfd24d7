//! Policy, storage and audit see the same path.

use conclave_core::testing::Bench;
use conclave_kernel::{ErrorCode, Operation, Request, Token};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::{node, weak_token};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// A name is either refused, or it is a distinct secret that the log and deny rules identify by
    /// exactly that name.
    #[test]
    fn the_logged_path_is_the_authorized_and_stored_path(
        names in prop::collection::btree_set(confusable_name(), 1..32),
    ) {
        let (bench, node) = node();
        let mut accepted = Vec::new();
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
            accepted.push(name);
        }
        let Some(denied) = accepted.first() else { return Ok(()) };
        let stored = node.call(&bench, Operation::Scan, "secret/metadata", &Value::Null).unwrap();
        let mut stored: Vec<String> = serde_json::from_value(stored["keys"].clone()).unwrap();
        stored.sort();
        prop_assert_eq!(&stored, &accepted);

        let token = reader_of_all_but(&bench, denied);
        for name in &accepted {
            let request = bench.request(Operation::Read, &format!("secret/data/{name}"), b"");
            let read = node.send(&Request { token: Some(Token::new(token.clone())), ..request });
            let read = read.map(|secret| secret["data"]["name"].clone()).map_err(|error| error.code);
            let expected = if name == denied { Err(ErrorCode::PermissionDenied) } else { Ok(json!(name)) };
            prop_assert_eq!(read, expected);
        }
    }
}

/// Names made of few pieces, so that a case often has two that a decoder could confuse.
fn confusable_name() -> impl Strategy<Value = String> {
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
    bench.write_policy("weak", &rules.to_string());
    token
}
