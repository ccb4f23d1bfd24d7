use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::prelude::*;

use super::*;
use crate::ledger::Ledger as _;
use crate::testing::{Cluster, block_on, path};
use crate::{CommitOutcome, MountId, NamespaceId};

impl Cluster {
    fn write(&self, name: &str, value: Option<u8>) {
        let mut tx = self.begin();
        match value {
            Some(value) => tx.put(&at(name), vec![value].into()).unwrap(),
            None => tx.delete(&at(name)).unwrap(),
        }
        block_on(tx.commit(None)).unwrap();
    }

    /// Reads all rows as a client does: it lists each directory and gets each row.
    fn read(&self) -> BTreeMap<String, u8> {
        let mut tx = self.begin();
        let (mut rows, mut rest) = (BTreeMap::new(), vec![String::new()]);
        while let Some(directory) = rest.pop() {
            for name in tx.list(&path(&directory), None, 99).unwrap().names {
                let full =
                    if directory.is_empty() { name } else { [&directory, "/", &name].concat() };
                match full.strip_suffix('/') {
                    Some(below) => rest.push(below.to_owned()),
                    None => {
                        let row = tx.get(&path(&full)).unwrap().unwrap();
                        assert_eq!(rows.insert(full, row.value[0]), None, "listed once");
                    }
                }
            }
        }
        for name in tx.scan(&at("f/"), 99).unwrap().names {
            let row = tx.get(&at(&["f/", &name].concat())).unwrap().unwrap();
            rows.insert(["f/", &name].concat(), row.value[0]);
        }
        rows
    }

    fn move_some(&self, limit: usize) -> usize {
        let mut tx = self.begin();
        let mut moved = tx.reencrypt_paths(&path(""), limit).unwrap();
        moved += tx.reencrypt_paths(&at("f/"), limit).unwrap();
        block_on(tx.commit(None)).unwrap();
        moved
    }

    pub(crate) fn begin_rotation(&self, scope: NameScope) -> RotationStart {
        block_on(self.barrier.begin_path_key_rotation(scope)).unwrap()
    }

    pub(crate) fn end_rotation(&self) {
        if let Some(rotation) = self.begin().path_key_rotation().unwrap() {
            assert!(block_on(self.barrier.danger_end_path_key_rotation(rotation)).unwrap());
        }
    }
}

const fn mount(id: u8) -> NameScope {
    NameScope::Mount(NamespaceId::ROOT, MountId([id; 16]))
}

/// The mount that contains the rows of these tests.
const MOUNT: NameScope = mount(3);

const SCOPES: [NameScope; 5] = [
    NameScope::Cluster,
    NameScope::Namespace(NamespaceId::ROOT),
    MOUNT,
    NameScope::Namespace(NamespaceId([1; 16])),
    mount(4),
];

/// The path of `name`. Rows under `f/` are flat.
fn at(name: &str) -> Path {
    Path { flat: name.starts_with("f/"), ..path(name.trim_end_matches('/')) }
}

const NAMES: [&str; 7] = ["a", "a/b", "a/c/d", "b/c", "b/d", "f/x", "f/y"];

#[test]
fn a_rotation_moves_every_row_to_the_new_secret() {
    let cluster = Cluster::new();
    for (name, value) in NAMES.iter().zip(0..) {
        cluster.write(name, Some(value));
    }
    let before = cluster.read();
    assert_eq!(before.len(), NAMES.len());
    assert_eq!(cluster.begin_rotation(NameScope::Cluster), RotationStart::Begun);
    assert_eq!(cluster.begin_rotation(MOUNT), RotationStart::AnotherGoesOn);
    assert_eq!(cluster.read(), before);
    while cluster.move_some(2) > 0 {
        assert_eq!(cluster.read(), before);
    }
    cluster.end_rotation();
    assert_eq!(cluster.read(), before);
    assert_eq!(cluster.begin().path_key_rotation().unwrap(), None);
    let names =
        cluster.ledger.keys().into_iter().map(|key| key.segments[PLAINTEXT_SEGMENTS].clone());
    assert!(names.filter(|name| !system_rows::is_system(name)).all(|name| name[0] == 2));
}

/// Otherwise two transactions could both create the same row, each under a different secret.
#[test]
fn a_transaction_from_before_the_rotation_conflicts() {
    race_with_rotation(NameScope::Cluster);
    race_with_rotation(MOUNT);
}

fn race_with_rotation(scope: NameScope) {
    let cluster = Cluster::new();
    // Give another mount the secret ID that this mount will get.
    cluster.begin_rotation(mount(4));
    cluster.end_rotation();
    cluster.write("b", Some(0));
    let make = |value: u8| {
        let mut tx = cluster.begin();
        assert!(tx.get(&path("a")).unwrap().is_none());
        tx.put(&path("a"), vec![value].into()).unwrap();
        tx
    };
    let (racing, late) = (make(1), make(2));
    let barrier = Arc::clone(&cluster.barrier);
    cluster.ledger.before_commit(move |ledger| {
        block_on(barrier.begin_path_key_rotation(scope)).unwrap();
        let mut tx = barrier.transaction(ledger.view());
        tx.put(&path("a"), vec![3].into()).unwrap();
        block_on(tx.commit(None)).unwrap();
    });
    for tx in [racing, late] {
        assert!(matches!(block_on(tx.commit(None)), Ok(CommitOutcome::ConditionFailed)));
    }
    assert_eq!(cluster.read()["a"], 3);
}

/// A second node unseals before the rotation, and then reads views from before and after it.
#[test]
fn each_view_is_read_with_its_own_keyring() {
    let cluster = Cluster::new();
    cluster.write("a", Some(1));
    let other = Arc::new(crate::testing::opened(&cluster.ledger, &cluster.barrier, 7));
    let old_view = cluster.ledger.view();
    cluster.begin_rotation(NameScope::Cluster);
    while cluster.move_some(9) > 0 {}
    cluster.end_rotation();
    let mut now = other.transaction(cluster.ledger.view());
    assert_eq!(now.get(&path("a")).unwrap().unwrap().value[0], 1);
    let mut before = other.transaction(old_view);
    assert_eq!(before.get(&path("a")).unwrap().unwrap().value[0], 1);
}

#[test]
fn key_ids_wrap_around() {
    for (scope, after_the_last) in [(MOUNT, 2), (NameScope::Cluster, 1)] {
        let cluster = Cluster::new();
        for _ in 1..u8::MAX {
            cluster.begin_rotation(scope);
            cluster.end_rotation();
        }
        for (name, value) in NAMES.iter().zip(0..) {
            cluster.write(name, Some(value));
        }
        let before = cluster.read();
        cluster.begin_rotation(scope);
        let ids = cluster.begin().key_ids(&path("")).unwrap();
        assert_eq!((ids.old, ids.newest), (Some(u8::MAX), after_the_last));
        while cluster.move_some(1) > 0 {
            assert_eq!(cluster.read(), before);
        }
        cluster.end_rotation();
        assert_eq!(cluster.read(), before);
    }
}

#[test]
fn mount_secrets_are_bounded_and_a_cluster_rotation_removes_them() {
    let cluster = Cluster::new();
    let fill = cluster.barrier.update_path_secrets(|keys, _, _| {
        for id in (2..=u8::MAX).take(SCOPED_SECRETS_MAX) {
            let mut key =
                keyring::make_path_secret(&cluster.barrier.ports, mount(id), id.into(), 0);
            key.settled = true;
            keys.push(key);
        }
        Ok::<_, ()>(())
    });
    block_on(fill).unwrap().unwrap();
    assert_eq!(cluster.begin_rotation(mount(1)), RotationStart::TooManySecrets);
    for scope in [MOUNT, NameScope::Cluster, mount(1)] {
        assert_eq!(cluster.begin_rotation(scope), RotationStart::Begun);
        cluster.end_rotation();
    }
}

#[test]
fn a_view_from_before_a_restore_cannot_end_a_rotation() {
    let cluster = Cluster::new();
    cluster.write("a", Some(1));
    cluster.begin_rotation(MOUNT);
    let backup = cluster.ledger.backup();
    while cluster.move_some(9) > 0 {}
    let rotation = cluster.begin().path_key_rotation().unwrap().unwrap();
    cluster.ledger.restore(&backup);
    assert!(!block_on(cluster.barrier.danger_end_path_key_rotation(rotation)).unwrap());
    assert_eq!(cluster.move_some(9), 1);
    cluster.end_rotation();
    assert_eq!(cluster.read()["a"], 1);
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Write(usize, Option<u8>),
    Begin(NameScope),
    Move(usize),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        6 => (0..NAMES.len(), prop::option::of(any::<u8>())).prop_map(|(at, v)| Step::Write(at, v)),
        3 => (0..SCOPES.len()).prop_map(|at| Step::Begin(SCOPES[at])),
        6 => (1_usize..4).prop_map(Step::Move),
    ];
    prop::collection::vec(step, 0..40)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn rotations_are_invisible_to_clients(steps in steps()) {
        let cluster = Cluster::new();
        let mut model = BTreeMap::new();
        for step in steps {
            match step {
                Step::Write(at, value) => {
                    cluster.write(NAMES[at], value);
                    match value {
                        Some(value) => drop(model.insert(NAMES[at].to_owned(), value)),
                        None => drop(model.remove(NAMES[at])),
                    }
                }
                Step::Begin(scope) => drop(cluster.begin_rotation(scope)),
                Step::Move(limit) => {
                    if cluster.move_some(limit) == 0 {
                        cluster.end_rotation();
                    }
                }
            }
            prop_assert_eq!(&cluster.read(), &model);
        }
    }
}
