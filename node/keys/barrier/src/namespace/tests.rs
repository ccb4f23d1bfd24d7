use bytes::Bytes;

use super::*;
use crate::ledger::Key;
use crate::testing::{Cluster, block_on, path};
use crate::{BarrierError, NameScope, Owner, Path, Transaction};

impl Cluster {
    fn enter(&self, home: Option<&Arc<NamespaceKeys>>) -> Transaction {
        let mut tx = self.begin();
        tx.enter(home.cloned());
        tx
    }

    fn put(&self, home: Option<&Arc<NamespaceKeys>>, path: &Path, value: &'static str) {
        let mut tx = self.enter(home);
        tx.put(path, Bytes::from_static(value.as_bytes())).unwrap();
        block_on(tx.commit(None)).unwrap();
    }

    fn get(&self, home: Option<&Arc<NamespaceKeys>>, path: &Path) -> Option<Bytes> {
        self.enter(home).get(path).unwrap().map(|row| row.value)
    }

    /// The names of a namespace's rows as the ledger has them.
    fn keys_of(&self, id: NamespaceId) -> Vec<Key> {
        let keys = self.ledger.keys().into_iter();
        keys.filter(|key| key.segments[0] == id.0[..]).collect()
    }
}

fn keys(id: u8, secret: u8) -> Arc<NamespaceKeys> {
    Arc::new(NamespaceKeys::new(NamespaceId([id; 16]), &[secret; 32]))
}

fn own(text: &str) -> Path {
    Path { owner: Owner::Namespace, ..path(text) }
}

#[test]
fn the_same_path_is_another_row_in_each_namespace() {
    let (cluster, a, b) = (Cluster::new(), keys(1, 1), keys(2, 2));
    for (home, value) in [(None, "root"), (Some(&a), "a"), (Some(&b), "b")] {
        cluster.put(home, &own("x/y"), value);
    }
    for (home, value) in [(None, "root"), (Some(&a), "a"), (Some(&b), "b")] {
        assert_eq!(cluster.get(home, &own("x/y")).unwrap(), value);
        let listed = cluster.enter(home).list(&own("x"), None, 9).unwrap();
        assert_eq!(listed.names, ["y"]);
    }
    let sealed = |id| cluster.keys_of(id)[0].segments[2].clone();
    assert_ne!(sealed(a.id()), sealed(b.id()), "equal names do not show");
}

#[test]
fn what_is_the_clusters_is_one_row_from_everywhere() {
    let (cluster, a) = (Cluster::new(), keys(1, 1));
    cluster.put(Some(&a), &path("x"), "1");
    assert_eq!(cluster.get(None, &path("x")).unwrap(), "1");
    assert_eq!(cluster.get(None, &own("x")).unwrap(), "1", "the root's are the cluster's");
    assert!(cluster.get(Some(&a), &own("x")).is_none());
}

#[test]
fn one_commit_may_be_about_several_namespaces() {
    let (cluster, a) = (Cluster::new(), keys(1, 1));
    let mut tx = cluster.enter(Some(&a));
    tx.put(&own("x"), Bytes::from_static(b"a")).unwrap();
    assert_eq!(tx.enter(None).map(|before| before.id()), Some(a.id()));
    tx.put(&own("x"), Bytes::from_static(b"root")).unwrap();
    assert_eq!(tx.list(&own(""), None, 9).unwrap().names, ["x"]);
    block_on(tx.commit(None)).unwrap();
    assert_eq!(cluster.get(Some(&a), &own("x")).unwrap(), "a");
    assert_eq!(cluster.get(None, &own("x")).unwrap(), "root");
}

#[test]
fn nothing_opens_with_another_secret() {
    let cluster = Cluster::new();
    cluster.put(Some(&keys(1, 1)), &own("x"), "a");
    let stranger = keys(1, 2);
    assert!(cluster.get(Some(&stranger), &own("x")).is_none(), "not even its name");
    let listed = cluster.enter(Some(&stranger)).list(&own(""), None, 9);
    assert!(matches!(listed, Err(BarrierError::Damaged(_))));
}

#[test]
fn an_erased_namespace_leaves_nothing_and_takes_nothing_along() {
    let (cluster, a, b) = (Cluster::new(), keys(1, 1), keys(2, 2));
    for name in ["x", "x/y", "x/z/1", "w"] {
        cluster.put(Some(&a), &own(name), "a");
        cluster.put(Some(&b), &own(name), "b");
    }
    let mut pieces = Vec::new();
    loop {
        let mut tx = cluster.begin();
        pieces.push(tx.erase(a.id(), 3).unwrap());
        block_on(tx.commit(None)).unwrap();
        if pieces.last().is_some_and(|found| *found < 3) {
            break;
        }
    }
    assert_eq!(pieces, [3, 1]);
    assert!(cluster.keys_of(a.id()).is_empty());
    assert_eq!(cluster.keys_of(b.id()).len(), 4);
}

/// Term and id are held fixed here, so that only the keys can make the difference.
#[test]
fn a_namespace_has_other_keys_after_a_rotation() {
    let (cluster, a) = (Cluster::new(), keys(1, 1));
    let (row, mount) = (crate::places::seal(), own("").mount);
    let place = crate::places::bound(&[0; 16], &row, crate::aead::RecordKind::Row);
    let value = || cluster.barrier.keyring().sealing_key(Some(&a)).seal(1, [0; 12], &place, b"x");
    let before = value();
    assert_eq!(value(), before);
    block_on(cluster.barrier.rotate()).unwrap();
    assert_ne!(value(), before);

    let (backup, mut names) = (cluster.ledger.backup(), Vec::new());
    for scope in [NameScope::Cluster, NameScope::Namespace(a.id()), NameScope::Mount(a.id(), mount)]
    {
        cluster.ledger.restore(&backup);
        cluster.begin_turn(scope);
        cluster.end_turn();
        let keyring = cluster.barrier.keyring();
        assert!(keyring.name_key(1, Some(&a), mount).is_none(), "the old key opens nothing");
        let name = keyring.name_key(2, Some(&a), mount).unwrap().seal(&[], "x").unwrap();
        assert!(!names.contains(&name), "{scope:?}");
        names.push(name);
    }
}
