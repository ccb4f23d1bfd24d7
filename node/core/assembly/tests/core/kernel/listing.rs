//! The cost and completeness of paginated lists.

use conclave_core::testing::{Bench, parsed};
use conclave_kernel::Operation;
use serde_json::json;

fn page(bench: &Bench, path: &str, after: &str, limit: usize) -> (Vec<String>, bool) {
    let limit = limit.to_string();
    let query = [("after", after), ("limit", limit.as_str())];
    let request = bench.query_request(Operation::List, path, &query);
    let response = bench.send(&request).unwrap();
    let mut data = parsed(response.data);
    (serde_json::from_value(data["keys"].take()).unwrap(), !response.warnings.is_empty())
}

#[test]
fn pages_of_a_large_folder_do_not_read_it_again() {
    let bench = Bench::new();
    bench.write("sys/mounts/kv", &json!({"type": "kv"})).unwrap();
    // As many bytes as 70,000 short names.
    let names: Vec<_> = (0..4800).map(|index| format!("{index:04}{}", "n".repeat(950))).collect();
    for batch in names.chunks(100) {
        let write = |name| json!({"op": "write", "path": format!("kv/{name}"), "data": {"a": 1}});
        let operations: Vec<_> = batch.iter().map(write).collect();
        bench.write("sys/txn", &json!({ "operations": operations })).unwrap();
    }
    assert!(page(&bench, "kv/", "", 100) == (names[..100].to_vec(), true));
    bench.ledger.take_reads();
    assert!(page(&bench, "kv/", &names[4699], 100) == (names[4700..].to_vec(), false));
    assert!(page(&bench, "kv/", &names[99], 100) == (names[100..200].to_vec(), true));
    assert!(bench.ledger.take_reads() < 20);
}

#[test]
fn accessors_are_listed_and_counted_across_batches() {
    let bench = Bench::new();
    for _ in 0..300 {
        bench.write("auth/token/create", &json!({})).unwrap();
    }
    let (first, has_more) = page(&bench, "auth/token/accessors", "", 200);
    let (rest, has_yet_more) = page(&bench, "auth/token/accessors", &first[199], 200);
    assert_eq!((has_more, rest.len(), has_yet_more), (true, 101, false));
    let counted = bench.read("sys/internal/counters/tokens").unwrap();
    assert_eq!(counted["counters"]["service_tokens"]["total"], 301);
}
