//! Batching, syncing, failure and recovery of in-memory devices.

use std::time::Duration;

use super::*;

fn setup() -> (Arc<Executor>, MemorySink, Audit) {
    let (executor, sink) = (Arc::new(Executor::default()), MemorySink::default());
    let audit = audit(&executor, &sink, options("file/"));
    (executor, sink, audit)
}

fn device(audit: &Audit) -> Arc<Device> {
    audit.devices().next().unwrap().clone()
}

/// The markers in a log.
fn events(text: &str) -> Vec<serde_json::Value> {
    let lines = text.lines().filter_map(|line| serde_json::from_str(line).ok());
    lines
        .filter(|line: &serde_json::Value| line["type"] == "device")
        .map(|mut line| line["device"].take())
        .collect()
}

#[test]
fn no_request_is_blocked_without_devices() {
    let executor = Arc::new(Executor::default());
    let audit = Audit::new(Vec::new(), executor.ports());
    assert_eq!(executor.run(audit.request(&record("1"))), Ok(()));
    assert_eq!(audit.blocked_for(), None);
}

#[test]
fn a_record_is_written_at_once_and_synced_within_100_ms() {
    let (executor, sink, audit) = setup();
    executor.run(audit.request(&record("1"))).unwrap();
    assert_eq!(records(&sink.text()).len(), 1);
    assert_eq!(device(&audit).head().seq, 2);
    executor.sleep(Duration::from_millis(99));
    assert!(sink.change(|memory| memory.syncs) >= 1);
    assert_eq!(device(&audit).durable_head(), device(&audit).head());
    assert_eq!(audit.durable_heads(), [("file/".to_owned(), device(&audit).head())]);
}

#[test]
fn an_idle_device_syncs_nothing() {
    let (executor, sink, audit) = setup();
    executor.run(audit.request(&record("1"))).unwrap();
    executor.sleep(Duration::from_secs(60));
    assert_eq!(sink.change(|memory| memory.syncs), 1);
}

#[test]
fn with_sync_each_record_is_durable_first() {
    let (executor, sink) = (Arc::new(Executor::default()), MemorySink::default());
    let audit = audit(&executor, &sink, DeviceOptions { sync: true, ..options("file/") });
    executor.run(audit.request(&record("1"))).unwrap();
    assert_eq!(device(&audit).durable_head().seq, 2);
    sink.change(|memory| memory.sync_fails = true);
    assert_eq!(executor.run(audit.request(&record("2"))), Err(Blocked));
    sink.change(|memory| memory.sync_fails = false);
    executor.sleep(Duration::from_secs(2));
    executor.run(audit.request(&record("3"))).unwrap();
    assert_eq!(events(&sink.text())[1]["event"], "sync_failed");
    assert_eq!(checked(&sink.text(), true).fault, None);
}

#[test]
fn queued_records_share_one_write() {
    let (executor, sink, audit) = setup();
    executor.run(audit.request(&record("0"))).unwrap();
    let before = sink.change(|memory| memory.appends);
    let ids: Vec<_> = (0..100).map(|id| id.to_string()).collect();
    let many = ids.iter().map(|id| record(id)).collect::<Vec<_>>();
    let outcomes =
        executor.run(futures::future::join_all(many.iter().map(|one| audit.request(one))));
    assert!(outcomes.iter().all(Result::is_ok));
    assert_eq!(sink.change(|memory| memory.appends) - before, 1);
    assert_eq!(records(&sink.text()).len(), 101);
    assert_eq!(checked(&sink.text(), true).fault, None);
}

#[test]
fn a_deferred_record_is_written_with_its_response_or_alone() {
    let (executor, sink, audit) = setup();
    executor.run(audit.request(&record("1"))).unwrap();
    let before = sink.change(|memory| memory.appends);
    let deferred = audit.hold_request(&record("2"));
    executor.sleep(Duration::from_secs(1));
    assert_eq!(records(&sink.text()).len(), 1);
    let response = ResponsePart::default();
    executor.run(audit.response_after(deferred, &record("2"), &response)).unwrap();
    assert_eq!(sink.change(|memory| memory.appends) - before, 1);
    drop(audit.hold_request(&record("3")));
    executor.sleep(Duration::from_secs(1));
    let lines = records(&sink.text());
    let describe = |line: &serde_json::Value| format!("{} {}", line["request"]["id"], line["type"]);
    assert_eq!(
        lines.iter().map(describe).collect::<Vec<_>>(),
        [r#""1" "request""#, r#""2" "request""#, r#""2" "response""#, r#""3" "request""#]
    );
    assert_eq!(checked(&sink.text(), true).fault, None);
}

#[test]
fn a_response_is_blocked_if_only_the_request_record_fits() {
    let (executor, sink, audit) = setup();
    executor.run(audit.request(&record("1"))).unwrap();
    let line_bytes = sink.text().lines().last().unwrap().len() + 1;
    let deferred = audit.hold_request(&record("2"));
    sink.change(|memory| memory.space = line_bytes + 10);
    let response = ResponsePart::default();
    let outcome = executor.run(audit.response_after(deferred, &record("2"), &response));
    assert_eq!(outcome, Err(Blocked));
    sink.change(|memory| memory.space = usize::MAX);
    executor.sleep(Duration::from_secs(2));
    assert_eq!(events(&sink.text())[1]["missed"], 1);
    assert_eq!(checked(&sink.text(), true).fault, None);
}

#[test]
fn a_full_disk_blocks_requests_and_the_device_recovers() {
    for space in [0, 1, 300, 700] {
        let (executor, sink, audit) = setup();
        executor.run(audit.request(&record("1"))).unwrap();
        sink.change(|memory| memory.space = space);
        let mut refused = 0;
        while executor.run(audit.request(&record("2"))).is_ok() {}
        for _ in 0..5 {
            refused += u64::from(executor.run(audit.request(&record("2"))) == Err(Blocked));
        }
        assert_eq!(refused, 5);
        executor.sleep(Duration::from_secs(3));
        assert!(audit.blocked_for().unwrap() >= Duration::from_secs(3));
        sink.change(|memory| memory.space = usize::MAX);
        executor.sleep(Duration::from_secs(2));
        assert_eq!(audit.blocked_for(), None, "it recovers without a request");
        executor.run(audit.request(&record("3"))).unwrap();
        let report = checked(&sink.text(), true);
        assert_eq!((report.fault, report.torn), (None, 0), "the torn line was completed");
        let recovered = events(&sink.text());
        assert_eq!(recovered[1]["event"], "recovered");
        assert!(recovered[1]["missed"].as_u64().unwrap() >= 5);
    }
}

#[test]
fn the_chain_stays_valid_when_space_is_freed_gradually() {
    let (executor, sink, audit) = setup();
    sink.change(|memory| memory.space = 0);
    assert_eq!(executor.run(audit.request(&record("1"))), Err(Blocked));
    for _ in 0..100 {
        sink.change(|memory| memory.space += 7);
        executor.sleep(Duration::from_secs(2));
    }
    sink.change(|memory| memory.space = usize::MAX);
    executor.sleep(Duration::from_secs(2));
    executor.run(audit.request(&record("2"))).unwrap();
    assert_eq!(checked(&sink.text(), true).fault, None);
}

#[test]
fn a_stalled_device_times_out_after_three_seconds() {
    let (executor, sink, audit) = setup();
    executor.run(audit.request(&record("1"))).unwrap();
    sink.change(|memory| memory.stalled = true);
    let clock = executor.ports().clock;
    let before = clock.monotonic();
    assert_eq!(executor.run(audit.request(&record("2"))), Err(Blocked));
    let waited = clock.monotonic() - before;
    assert!(waited >= Duration::from_secs(3) && waited < Duration::from_secs(4), "{waited:?}");
    assert!(audit.blocked_for().unwrap() >= Duration::from_secs(2));
    let many: Vec<_> = (0..2000).map(|_| record("3")).collect();
    let outcomes =
        executor.run(futures::future::join_all(many.iter().map(|one| audit.request(one))));
    assert!(outcomes.iter().all(Result::is_err));
    sink.change(|memory| memory.stalled = false);
    executor.sleep(Duration::from_secs(1));
    assert_eq!(audit.blocked_for(), None);
    executor.run(audit.request(&record("4"))).unwrap();
    assert_eq!(checked(&sink.text(), true).fault, None);
    let missed: u64 =
        events(&sink.text()).iter().filter_map(|event| event["missed"].as_u64()).sum();
    assert!(missed >= 900, "records dropped by a full queue are counted: {missed}");
}

#[test]
fn one_accepting_device_is_enough() {
    let executor = Arc::new(Executor::default());
    let (good, bad) = (MemorySink::default(), MemorySink::default());
    let devices = [(&bad, "bad/"), (&good, "good/")];
    let devices = devices.map(|(sink, path)| (sink.start(options(path), &executor), key()));
    let audit = Audit::new(devices.into(), executor.ports());
    bad.change(|memory| memory.space = 0);
    for _ in 0..3 {
        executor.run(audit.request(&record("1"))).unwrap();
    }
    assert_eq!(records(&good.text()).len(), 3);
    assert_eq!(audit.blocked_for(), None);
    good.change(|memory| memory.space = 0);
    assert_eq!(executor.run(audit.request(&record("2"))), Err(Blocked));
    executor.sleep(Duration::from_secs(1));
    assert!(audit.blocked_for().is_some());
    good.change(|memory| memory.space = usize::MAX);
    executor.sleep(Duration::from_secs(2));
    assert_eq!(audit.blocked_for(), None, "one recovered device is enough");
}

#[test]
fn the_fallback_logs_records_that_no_filter_accepts() {
    let executor = Arc::new(Executor::default());
    let (lists, rest) = (MemorySink::default(), MemorySink::default());
    let filter = Some(Filter::parse("operation == list").unwrap());
    let lists_options = DeviceOptions { filter, ..options("lists/") };
    let rest_options = DeviceOptions { fallback: true, ..options("rest/") };
    let devices = [(&lists, lists_options), (&rest, rest_options)];
    let devices = devices.map(|(sink, options)| (sink.start(options, &executor), key()));
    let audit = Audit::new(devices.into(), executor.ports());
    let list =
        Record { request: RequestPart { operation: "list", ..record("l").request }, ..record("l") };
    executor.run(audit.request(&record("r"))).unwrap();
    executor.run(audit.request(&list)).unwrap();
    let ids = |sink: &MemorySink| {
        let records = records(&sink.text());
        records.iter().map(|record| record["request"]["id"].to_string()).collect::<Vec<_>>()
    };
    assert_eq!((ids(&lists), ids(&rest)), (vec!["\"l\"".into()], vec!["\"r\"".into()]));
    // Only the eligible device counts: the fallback does not replace a failing one.
    lists.change(|memory| memory.space = 0);
    assert_eq!(executor.run(audit.request(&list)), Err(Blocked));
    assert!(audit.blocked_for().is_some());
    assert_eq!(executor.run(audit.request(&record("r"))), Ok(()));
}

#[test]
fn sequence_numbers_continue_across_rotations_and_restarts() {
    let (executor, sink, audit) = setup();
    executor.run(audit.request(&record("1"))).unwrap();
    sink.change(|memory| memory.rotated = true);
    let outcomes = executor.run(audit.reopen());
    assert!(matches!(&outcomes[..], [(path, Ok(()))] if path == "file/"));
    executor.run(audit.request(&record("2"))).unwrap();
    executor.run(device(&audit).close());
    assert_eq!(executor.run(audit.request(&record("3"))), Err(Blocked), "it is closed");
    assert!(executor.run(device(&audit).reopen()).is_err());
    let second = super::audit(&executor, &sink, options("file/"));
    executor.run(second.request(&record("4"))).unwrap();
    assert_eq!(sink.change(|memory| memory.files.len()), 2);
    assert_eq!(device(&second).head().seq, 6);
    let report = checked(&sink.text(), true);
    assert_eq!((report.lines, report.fault), (6, None));
}

#[test]
fn an_unterminated_line_keeps_its_number_after_a_reopen() {
    let (executor, sink, audit) = setup();
    executor.run(audit.request(&record("1"))).unwrap();
    let bytes = sink.text().lines().last().unwrap().len();
    sink.change(|memory| memory.space = bytes);
    assert_eq!(executor.run(audit.request(&record("2"))), Err(Blocked));
    sink.change(|memory| memory.space = usize::MAX);
    assert!(executor.run(audit.reopen())[0].1.is_ok());
    executor.run(audit.request(&record("3"))).unwrap();
    assert_eq!(checked(&sink.text(), true).fault, None);
}

#[test]
fn a_torn_line_is_kept_and_reported() {
    let (executor, sink, audit) = setup();
    executor.run(audit.request(&record("1"))).unwrap();
    executor.run(audit.request(&record("2"))).unwrap();
    executor.run(device(&audit).close());
    let length = sink.text().len();
    let last = sink.text().trim_end().rfind('\n').unwrap() + 1;
    for end in [last + 1, last + 100, length - 2, length - 1] {
        let torn = MemorySink::default();
        torn.change(|memory| memory.files = vec![sink.text().as_bytes()[..end].to_vec()]);
        let again = super::audit(&executor, &torn, options("file/"));
        executor.run(again.request(&record("3"))).unwrap();
        let text = torn.text();
        assert!(text.as_bytes().starts_with(&sink.text().as_bytes()[..end]), "nothing was cut");
        let report = checked(&text, true);
        // A line that lacks only its newline is not torn.
        let torn_lines = u64::from(end < length - 1);
        assert_eq!((report.fault, report.torn), (None, torn_lines));
        let without = [&text[..last], &text[end..]].concat();
        let kind = checked(&without, true).fault.map(|fault| fault.kind);
        assert!(
            matches!(
                kind,
                Some(FaultKind::TornLineMissing | FaultKind::Edited | FaultKind::Missing { .. })
            ),
            "{kind:?}"
        );
    }
}

#[test]
fn a_deleted_log_continues_from_the_anchor() {
    let (executor, sink, audit) = setup();
    executor.run(audit.request(&record("1"))).unwrap();
    let anchor = device(&audit).head();
    executor.run(device(&audit).close());
    let fresh = MemorySink::default();
    let device = Device::start(
        options("file/"),
        Box::new(fresh.clone()),
        fresh.tail(),
        Some(anchor),
        &executor.ports(),
    );
    let again = Audit::new(vec![(device, key())], executor.ports());
    executor.run(again.request(&record("2"))).unwrap();
    let both = [sink.text(), fresh.text()].concat();
    assert_eq!(checked(&both, true).fault, None);
    // A log truncated before the cluster's anchor shows exactly the gap.
    let cut = sink.text().lines().next().unwrap().to_owned() + "\n" + &fresh.text();
    let fault = checked(&cut, true).fault.unwrap();
    assert_eq!(fault.kind, FaultKind::Missing { from: 2, to: 2 });
}

#[test]
fn a_receivers_log_shows_where_a_crashed_node_restarted() {
    let (executor, sink, audit) = setup();
    executor.run(audit.request(&record("1"))).unwrap();
    let (anchor, anchored) = (device(&audit).head(), sink.text());
    for id in ["2", "3", "4"] {
        executor.run(audit.request(&record(id))).unwrap();
    }
    let fresh = MemorySink::default();
    let (options, ports) = (options("file/"), executor.ports());
    let again = Device::start(options, Box::new(fresh.clone()), Tail::EMPTY, Some(anchor), &ports);
    let again = Audit::new(vec![(again, key())], ports);
    executor.run(again.request(&record("5"))).unwrap();
    let (lost, newest) = (device(&audit).head(), device(&again).head());
    let fault = |log: &str, anchors: &[Head]| {
        let expectation = Expectation { anchors: anchors.to_vec(), ..Expectation::default() };
        let fault = verify(&mut log.as_bytes(), expectation).unwrap().fault;
        fault.map(|fault| (fault.line, fault.kind))
    };
    let both = sink.text() + &fresh.text();
    for anchors in [&[][..], &[anchor], &[anchor, newest]] {
        assert_eq!(fault(&both, anchors), Some((6, FaultKind::Restarted { seq: 3 })));
        assert_eq!(fault(&(anchored.clone() + &fresh.text()), anchors), None, "as it advises");
    }
    // No crash explains these.
    assert_eq!(fault(&both, &[lost]), Some((6, FaultKind::Duplicated { seq: 3 })));
    let with_a_marker = sink.text() + fresh.text().split_inclusive('\n').next().unwrap();
    for log in [sink.text(), with_a_marker] {
        assert_eq!(fault(&log, &[newest]), Some((4, FaultKind::Rewritten { seq: 4 })));
    }
}

#[test]
fn a_line_torn_by_a_full_disk_is_reported_in_the_next_file() {
    let (executor, sink, audit) = setup();
    executor.run(audit.request(&record("1"))).unwrap();
    sink.change(|memory| memory.space = 50);
    assert_eq!(executor.run(audit.request(&record("2"))), Err(Blocked));
    sink.change(|memory| {
        memory.rotated = true;
        memory.space = usize::MAX;
    });
    assert!(executor.run(audit.reopen())[0].1.is_ok());
    executor.run(audit.request(&record("3"))).unwrap();
    let mut verifier = Verifier::new(Expectation { from_start: true, ..Expectation::default() });
    let files = sink.change(|memory| memory.files.clone());
    for (number, file) in files.iter().enumerate() {
        verifier.read(&number.to_string(), &mut file.as_slice()).unwrap();
    }
    let report = verifier.finish();
    assert_eq!((report.fault, report.torn, files.len()), (None, 1, 2));
}
