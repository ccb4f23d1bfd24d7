//! Pages, and the queue of reports.

use std::collections::BTreeSet;

use conclave_kernel::ErrorCode;
use futures::FutureExt as _;

use super::*;

const LISTS: [&str; 4] = ["secrets", "credentials", "activity", "manual"];

/// Follows `next`, and checks that only the last page looks complete.
fn pages(mut fetch: impl FnMut(&str) -> Value) -> Vec<Value> {
    let mut pages = vec![fetch("")];
    loop {
        let last = pages.last().unwrap();
        assert_eq!(last["truncated"], last["next"] != "");
        match last["next"].as_str().unwrap() {
            "" => return pages,
            next => pages.push(fetch(next)),
        }
    }
}

fn joined(pages: &[Value], list: &str) -> Value {
    pages.iter().flat_map(|page| page[list].as_array().unwrap()).cloned().collect()
}

/// A token that has read, written and created things in two namespaces.
fn intruder(bench: &Bench) -> String {
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    bench.write("team/sys/mounts/kv", &json!({"type": "kv"})).unwrap();
    let token = token(bench);
    for path in ["kv/1", "kv/2", "kv/3", "team/kv/1", "team/kv/2"] {
        bench.post_as(&token, path, &json!({"v": path})).unwrap();
        bench.get_as(&token, path).unwrap();
        orphan(bench, &token);
        bench.wait_ms(2000);
    }
    token
}

#[test]
fn pages_of_any_size_add_up_to_the_whole() {
    let bench = bench();
    let token = intruder(&bench);
    bench.write("kv/2", &json!({"v": "rotated"})).unwrap();
    bench.wait_ms(2000);
    let whole = bench.write(REPORT, &json!({"token": token})).unwrap();
    for limit in ["1", "2", "3", "5"] {
        let body = |after: &str| json!({"token": token, "limit": limit, "after": after});
        let report = pages(|after| bench.write(REPORT, &body(after)).unwrap());
        assert_eq!(LISTS.map(|list| joined(&report, list)), LISTS.map(|list| whole[list].clone()));
        assert!(report.iter().all(|page| page["remaining"] == 6 && page["secrets_changed"] == 1));
        for route in ["sys/access/history", "sys/access/last-use"] {
            let page = |limit, after: &str| {
                query(&bench, route, &[("path", "/"), ("limit", limit), ("after", after)]).unwrap()
            };
            let (all, fields) =
                (joined(&pages(|after| page(limit, after)), "entries"), "path action last_time");
            assert_eq!(rows(&all, fields), rows(&page("1000", "")["entries"], fields));
        }
    }
    let error = bench.write(REVOKE, &json!({"token": token, "after": "7b7d"})).unwrap_err();
    assert!(error.code == ErrorCode::InvalidRequest && error.message.contains("'after'"));
    let done = bench.write(REVOKE, &json!({"token": token, "limit": 1})).unwrap();
    assert!(done["revoked"] == 6 && done["remaining"] == 0 && done["truncated"] == true, "{done}");
}

#[test]
fn reads_between_pages_hide_no_entry() {
    let bench = bench();
    let token = intruder(&bench);
    let found = pages(|after| {
        let page = query(
            &bench,
            "sys/access/history",
            &[("path", "kv/"), ("limit", "1"), ("after", after)],
        );
        for path in ["kv/1", "kv/2", "kv/3"] {
            bench.wait_ms(10);
            bench.get_as(&token, path).unwrap();
        }
        page.unwrap()
    });
    assert_eq!(BTreeSet::from_iter(rows(&joined(&found, "entries"), "id")).len(), 6);
}

#[test]
fn long_keys_shorten_a_page() {
    let bench = bench();
    let token = token(&bench);
    for name in 0..4 {
        put(&bench, &name.to_string(), (0..100).map(|key| (format!("{key:09000}"), 1)).collect());
        bench.get_as(&token, &format!("secret/data/{name}")).unwrap();
    }
    let report =
        pages(|after| bench.write(REPORT, &json!({"token": token, "after": after})).unwrap());
    let lengths = report.iter().map(|page| page["secrets"].as_array().unwrap().len());
    assert_eq!(Vec::from_iter(lengths), [3, 1]);
}

#[test]
fn a_revocation_runs_while_every_slot_is_taken() {
    let bench = bench();
    let (token, slots) = (intruder(&bench), &bench.core.kernel().report_slots);
    let _reports = ["", "team/", "a/", "b/"].map(|it| slots.for_report(it).now_or_never().unwrap());
    let _revocation = slots.for_revocation("team/").now_or_never().unwrap();
    assert_eq!(bench.write(REVOKE, &json!({"token": token})).unwrap()["revoked"], 6);
}
