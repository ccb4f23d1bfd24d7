//! A lane's inventory, queue and page size.

use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_destinations::Value;
use conclave_sync::internal::*;
use conclave_sync_state::{Origin, Source};

fn source(name: &str) -> Source {
    Source { mount: vec![1], name: name.into() }
}

fn fault(source: &Source) -> Yield {
    Yield { problems: vec![Problem::of(source, String::new(), true)], values: Vec::new() }
}

#[test]
fn inventories_that_grow_together_share_their_tenants_memory() {
    let (usage, source) = (Usage::default(), source("a"));
    let found = fault(&source);
    let others = TENANT_BYTES_MAX - 2 * Entry::of(&source, &found).bytes;
    usage.tenant.store(others, Ordering::Relaxed);
    let mut all = [(); 3].map(|()| Inventory::new(usage.clone()));
    all.iter_mut().for_each(|it| it.replace(&source, &found, &mut Changed::new()));
    assert_eq!(all.each_ref().map(|it| it.is_incomplete), [false, false, true]);
    drop(all);
    assert_eq!([usage.tenant, usage.node].map(|it| it.load(Ordering::Relaxed)), [others, 0]);
}

#[test]
fn the_count_of_faults_follows_collisions_errors_and_problems() {
    let named = |secret: &Source, error: Option<String>| {
        let origin = Origin { secret: secret.clone(), key: None };
        let wanted = Wanted { origin, version: 1, digest: vec![1], error, ..Wanted::default() };
        let value = Value { text: String::new().into(), is_object: true };
        Yield { values: vec![("same".into(), wanted, value)], problems: Vec::new() }
    };
    let (a, b, mut inventory) = (source("a"), source("b"), Inventory::default());
    let steps = [
        (&b, named(&b, None), 0),
        (&a, named(&a, None), 1),
        (&a, named(&a, Some("too large".into())), 2),
        (&a, fault(&a), 1),
        (&a, Yield::default(), 0),
    ];
    for (secret, found, faults) in steps {
        inventory.replace(secret, &found, &mut Changed::new());
        assert_eq!(inventory.faults(), faults);
    }
}

#[test]
fn a_page_of_the_longest_names_fits_into_the_remaining_memory() {
    assert_eq!([0, 1 << 20, 1 << 30].map(page_size), [1, 250, PAGE_SECRETS_MAX]);
}

#[test]
fn the_retry_of_a_change_comes_before_earlier_inspections() {
    let (mut queue, second) = (Queue::default(), Duration::from_secs(1));
    ["a", "b", "c"].into_iter().for_each(|name| queue.add(name, INSPECT, second));
    queue.add("retry", Task { inspects: true, failures: 1, ..PENDING }, 2 * second);
    queue.add("later", PENDING, 9 * second);
    queue.wake("c", Task { is_awaited: true, ..PENDING }, 3 * second);
    assert_eq!([queue.pending, queue.awaited, queue.failing], [3, 1, 1]);

    let names = Vec::from_iter(queue.take(3 * second, 3).into_iter().map(|(name, _)| name));
    assert_eq!(names, ["c", "retry", "a"]);
    assert_eq!([queue.pending, queue.awaited, queue.failing], [1, 0, 0]);
    assert_eq!(queue.due(), Some(second));
}
