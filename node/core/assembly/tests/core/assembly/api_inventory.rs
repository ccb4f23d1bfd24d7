//! Compares the routes with `api_inventory.txt`, which lists the paths of the Vault API, and with
//! `api_not_there.txt`, which explains the paths that are not served.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_engines::{Cubbyhole, Kv};
use conclave_kernel::Operation;
use conclave_kernel::system_route::{self, SystemRoute};
use conclave_mount::testing::Inline;
use conclave_mount::{Engine, MountOptions, Route, RouteTable};

use super::routes;
use crate::cheap_hashes;

const INVENTORY: &str = include_str!("api_inventory.txt");
const MISSING: &str = include_str!("api_not_there.txt");

/// The routes that the node serves outside the core, also while it is sealed.
const NODE_ROUTES: [(&str, &str); 6] = [
    ("GH", "sys/health"),
    ("G", "sys/leader"),
    ("G", "sys/seal-status"),
    ("GP", "sys/init"),
    ("P", "sys/storage/raft/join"),
    ("P", "sys/unseal"),
];

type Entry = (char, &'static str);

const NO_TOKEN: char = '°';
const SUDO: char = '†';

/// Maps each entry of a list to its reason, if it has one, or else to its authorization mark.
fn entries(text: &'static str) -> BTreeMap<Entry, &'static str> {
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let mut entries = BTreeMap::new();
    for line in lines {
        let (operations, rest) = line.split_once(' ').expect("operations and a pattern");
        let marked = operations.find([NO_TOKEN, SUDO]).unwrap_or(operations.len());
        let (operations, mark) = operations.split_at(marked);
        let (pattern, note) = rest.split_once(": ").unwrap_or((rest, mark));
        for operation in operations.chars() {
            let before = entries.insert((operation, pattern), note);
            assert_eq!(before, None, "{operation} {pattern} is listed twice");
        }
    }
    entries
}

fn operation(letter: char) -> Option<Operation> {
    Some(match letter {
        'G' => Operation::Read,
        'P' => Operation::Write,
        'D' => Operation::Delete,
        'L' => Operation::List,
        'S' => Operation::Scan,
        'X' => Operation::Patch,
        'H' => return None,
        _ => panic!("{letter} is not an operation"),
    })
}

/// A path that matches the pattern.
fn sample(pattern: &str) -> String {
    let segment = |segment: &str| match segment.as_bytes()[0] {
        b':' => "x".to_owned(),
        b'*' => "x/y".to_owned(),
        _ => segment.to_owned(),
    };
    pattern.split('/').map(segment).collect::<Vec<_>>().join("/")
}

/// The routes of each engine, under the engine's name in the inventory.
fn engine_routes() -> BTreeMap<&'static str, &'static [Route]> {
    let of = |engine: Arc<dyn Engine>, version: &str| {
        engine.routes(&MountOptions::from([("version".to_owned(), version.to_owned())]))
    };
    BTreeMap::from([
        ("kv1", of(Arc::new(Kv::new()), "1")),
        ("kv2", of(Arc::new(Kv::new()), "2")),
        ("cubbyhole", of(Arc::new(Cubbyhole::new()), "")),
        ("approle", of(Arc::new(conclave_auth::AppRole::new()), "")),
        ("userpass", of(Arc::new(cheap_hashes::userpass(Arc::new(Inline))), "")),
    ])
}

/// The authorization mark of the route that serves an entry. `None` if no route does.
fn mark_of((letter, pattern): Entry) -> Option<String> {
    let mark = |is_public: bool, sudo: bool| {
        let mark = if is_public { Some(NO_TOKEN) } else { sudo.then_some(SUDO) };
        Some(mark.map(String::from).unwrap_or_default())
    };
    if NODE_ROUTES.iter().any(|(letters, path)| letters.contains(letter) && *path == pattern) {
        return mark(true, false);
    }
    let operation = operation(letter)?;
    let path = sample(pattern);
    if system_route::is_system_path(&path) {
        static ROUTES: std::sync::LazyLock<Vec<SystemRoute>> =
            std::sync::LazyLock::new(|| routes::all().collect());
        let route = ROUTES.find_route(operation, path.trim_end_matches('/'))?;
        return mark(route.needs_no_token(false, false), route.sudo);
    }
    let (kind, relative) = path.split_once('/').expect("a type and a pattern");
    let slash = if operation.lists() { "/" } else { "" };
    let relative = [relative, slash].concat();
    let engines = engine_routes();
    let routes = engines.get(kind).unwrap_or_else(|| panic!("unknown engine {kind}"));
    let route = routes.find_route(operation, &relative)?;
    mark(route.public, route.sudo)
}

#[test]
fn exactly_the_missing_routes_are_listed_with_a_reason() {
    let (inventory, missing) = (entries(INVENTORY), entries(MISSING));
    for entry in inventory.keys() {
        let (served, listed) = (mark_of(*entry).is_some(), missing.contains_key(entry));
        assert_ne!(served, listed, "{entry:?}: served {served}, listed as missing {listed}");
    }
    for (entry, reason) in &missing {
        assert!(inventory.contains_key(entry), "{entry:?} is not in the inventory");
        assert!(reason.len() > 8, "{entry:?} has no reason");
    }
}

#[test]
fn token_and_sudo_requirements_match_the_inventory() {
    let wrong = entries(INVENTORY).into_iter().filter_map(|(entry, listed)| {
        let mark = mark_of(entry).filter(|mark| mark != listed)?;
        Some(format!("{entry:?} is listed with {listed:?} and has {mark:?}"))
    });
    assert_eq!(wrong.collect::<Vec<_>>(), [""; 0]);
}
