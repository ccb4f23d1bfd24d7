use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

fn directory(number: u8) -> Vec<Bytes> {
    vec![Bytes::copy_from_slice(&[number])]
}

fn names(count: usize, letters: usize) -> Arc<Listing> {
    let names = (0..count).map(|at| Ok::<_, ()>(format!("{at:0letters$}")));
    Arc::new(Listing::collect(names, None, count).unwrap())
}

#[test]
fn paging_beyond_the_bound_reads_the_directory_once_per_window() {
    // Three times the size limit of one directory, in unsorted order.
    let count = 3 * DIRECTORY_BYTES_MAX / 1000;
    let name = |at: usize| format!("{at:06}{}", "n".repeat(1000 - NAME_OVERHEAD_BYTES - 6));
    let stored = || (0..count).map(|at| Ok::<_, ()>(name(at * 7919 % count)));
    let mut window = Listing::collect(stored(), None, 11).unwrap();
    let (mut listed, mut reads) = (Vec::<String>::new(), 1);
    loop {
        let after = listed.last().map(String::as_str);
        if !window.covers(after, 11) {
            window = Listing::collect(stored(), after, 11).unwrap();
            reads += 1;
        }
        assert!(window.bytes <= DIRECTORY_BYTES_MAX);
        let rest = window.following(after);
        listed.extend(rest.iter().take(10).cloned());
        if rest.len() <= 10 {
            break;
        }
    }
    assert!(listed.into_iter().eq((0..count).map(name)));
    assert!(reads <= 7, "{reads}");
    assert!(!window.covers(None, 1));
}

#[test]
fn the_cache_serves_only_the_exact_revision() {
    let mut cache = ListingCache::default();
    cache.put(&directory(1), 5, names(2, 1));
    assert_eq!(cache.get(&directory(1), 5).unwrap().names.len(), 2);
    assert!(cache.get(&directory(1), 4).is_none());
    assert!(cache.get(&directory(2), 5).is_none());
    // A listing from an older view must not replace the newer one.
    cache.put(&directory(1), 4, names(9, 1));
    assert_eq!(cache.get(&directory(1), 5).unwrap().names.len(), 2);
    cache.put(&directory(1), 6, names(3, 1));
    assert!(cache.get(&directory(1), 5).is_none());
    assert_eq!(cache.get(&directory(1), 6).unwrap().names.len(), 3);
    assert_eq!((cache.entries.len(), cache.uses.len()), (1, 1));
}

#[test]
fn the_cache_evicts_the_least_recently_used_listing() {
    let mut cache = ListingCache::default();
    // Each listing takes a fifth of the cache.
    let names = names(LISTING_BYTES_MAX / 5 / 1000, 1000 - NAME_OVERHEAD_BYTES);
    for number in 0..20 {
        cache.put(&directory(number), 1, Arc::clone(&names));
        assert!(cache.get(&directory(0), 1).is_some(), "the one in use stays, after {number}");
        assert!(cache.bytes <= LISTING_BYTES_MAX);
    }
    assert!(cache.get(&directory(1), 1).is_none());
    assert!(cache.get(&directory(19), 1).is_some());
    for number in 0..20 {
        cache.remove(&directory(number));
    }
    assert_eq!((cache.bytes, cache.entries.len(), cache.uses.len()), (0, 0, 0));
}

proptest! {
    #[test]
    fn a_selection_is_the_sorted_slice(
        all in prop::collection::btree_set("[a-c]{1,3}/?", 0..30),
        order in any::<prop::sample::Index>(),
        after in prop::option::of("[a-c]{0,3}"),
        limit in 0_usize..12,
        own in 0_usize..4,
    ) {
        let after = after.as_deref();
        let mut shuffled: Vec<&String> = all.iter().collect();
        let by = order.index(shuffled.len().max(1));
        shuffled.rotate_left(by);
        let rest: BTreeSet<&String> =
            all.iter().filter(|name| after.is_none_or(|after| name.as_str() > after)).collect();
        let expected: Vec<&String> = rest.iter().copied().take(limit).collect();

        let mut streamed = Selection::new(after, limit);
        shuffled.iter().for_each(|name| streamed.push(name));
        let streamed = streamed.finish();
        prop_assert_eq!(streamed.names.iter().collect::<Vec<_>>(), expected.clone());
        prop_assert_eq!(streamed.more, rest.len() > limit);

        // Add some names out of order, like a transaction's own writes, and then the rest in order.
        let (first, _) = shuffled.split_at(own.min(shuffled.len()));
        let mut merged = Selection::new(after, limit);
        first.iter().for_each(|name| merged.push(name));
        merged.push_sorted(
            all.iter().filter(|name| !first.contains(name)).map(String::as_str),
        );
        let merged = merged.finish();
        prop_assert_eq!(merged.names.iter().collect::<Vec<_>>(), expected);
        prop_assert_eq!(merged.more, rest.len() > limit);
    }
}
