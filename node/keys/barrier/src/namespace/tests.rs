use bytes::Bytes;

use super::*;
use crate::ledger::Key;
use crate::testing::{Cluster, block_on, path};
use crate::{BarrierError, NameScope, Owner, Path, Transaction};

impl Cluster {
    fn enter(&self, namespace_keys: Option<&Arc<NamespaceKeys>>) -> Transaction {
        let mut tx = self.begin();
        tx.enter(namespace_keys.cloned());
        tx
    }

    fn put_in(
        &self,
        namespace_keys: Option<&Arc<NamespaceKeys>>,
        path: &Path,
        value: &'static str,
    ) {
        let mut tx = self.enter(namespace_keys);
        tx.put(path, Bytes::from_static(value.as_bytes())).unwrap();
        block_on(tx.commit(None)).unwrap();
    }

    fn get_in(&self, namespace_keys: Option<&Arc<NamespaceKeys>>, path: &Path) -> Option<Bytes> {
        self.enter(namespace_keys).get(path).unwrap().map(|row| row.value)
    }

    /// The encrypted paths of a namespace's rows.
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
fn namespaces_have_separate_rows_at_the_same_path() {
    let (cluster, a, b) = (Cluster::new(), keys(1, 1), keys(2, 2));
    for (namespace_keys, value) in [(None, "root"), (Some(&a), "a"), (Some(&b), "b")] {
        cluster.put_in(namespace_keys, &own("x/y"), value);
    }
    for (namespace_keys, value) in [(None, "root"), (Some(&a), "a"), (Some(&b), "b")] {
        assert_eq!(cluster.get_in(namespace_keys, &own("x/y")).unwrap(), value);
        let listed = cluster.enter(namespace_keys).list(&own("x"), None, 9).unwrap();
        assert_eq!(listed.names, ["y"]);
    }
    let encrypted = |id| cluster.keys_of(id)[0].segments[2].clone();
    assert_ne!(encrypted(a.id()), encrypted(b.id()), "equal names encrypt differently");
}

#[test]
fn cluster_rows_are_shared_by_all_namespaces() {
    let (cluster, a) = (Cluster::new(), keys(1, 1));
    cluster.put_in(Some(&a), &path("x"), "1");
    assert_eq!(cluster.get_in(None, &path("x")).unwrap(), "1");
    assert_eq!(cluster.get_in(None, &own("x")).unwrap(), "1", "cluster rows are in the root");
    assert!(cluster.get_in(Some(&a), &own("x")).is_none());
}

#[test]
fn one_commit_can_span_namespaces() {
    let (cluster, a) = (Cluster::new(), keys(1, 1));
    let mut tx = cluster.enter(Some(&a));
    tx.put(&own("x"), Bytes::from_static(b"a")).unwrap();
    assert_eq!(tx.enter(None).map(|before| before.id()), Some(a.id()));
    tx.put(&own("x"), Bytes::from_static(b"root")).unwrap();
    assert_eq!(tx.list(&own(""), None, 9).unwrap().names, ["x"]);
    block_on(tx.commit(None)).unwrap();
    assert_eq!(cluster.get_in(Some(&a), &own("x")).unwrap(), "a");
    assert_eq!(cluster.get_in(None, &own("x")).unwrap(), "root");
}

#[test]
fn another_namespace_secret_decrypts_nothing() {
    let cluster = Cluster::new();
    cluster.put_in(Some(&keys(1, 1)), &own("x"), "a");
    let wrong_secret = keys(1, 2);
    assert!(cluster.get_in(Some(&wrong_secret), &own("x")).is_none(), "not even its name");
    let listed = cluster.enter(Some(&wrong_secret)).list(&own(""), None, 9);
    assert!(matches!(listed, Err(BarrierError::Damaged(_))));
}

#[test]
fn erasing_a_namespace_deletes_exactly_its_rows() {
    let (cluster, a, b) = (Cluster::new(), keys(1, 1), keys(2, 2));
    for name in ["x", "x/y", "x/z/1", "w"] {
        cluster.put_in(Some(&a), &own(name), "a");
        cluster.put_in(Some(&b), &own(name), "b");
    }
    let mut batches = Vec::new();
    loop {
        let mut tx = cluster.begin();
        batches.push(tx.erase(a.id(), 3).unwrap());
        block_on(tx.commit(None)).unwrap();
        if batches.last().is_some_and(|found| *found < 3) {
            break;
        }
    }
    assert_eq!(batches, [3, 1]);
    assert!(cluster.keys_of(a.id()).is_empty());
    assert_eq!(cluster.keys_of(b.id()).len(), 4);
}

/// The term and the key ID are fixed, so the ciphertexts can differ only if the keys do.
#[test]
fn rotations_change_a_namespaces_keys() {
    let (cluster, a) = (Cluster::new(), keys(1, 1));
    let (row, mount) = (crate::system_rows::seal(), own("").mount);
    let context = crate::system_rows::context(&[0; 16], &row, crate::aead::RecordKind::Row);
    let value =
        || cluster.barrier.keyring().active_key(Some(&a)).encrypt(1, [0; 12], &context, b"x");
    let before = value();
    assert_eq!(value(), before);
    block_on(cluster.barrier.rotate()).unwrap();
    assert_ne!(value(), before);

    let (backup, mut names) = (cluster.ledger.backup(), Vec::new());
    for scope in [NameScope::Cluster, NameScope::Namespace(a.id()), NameScope::Mount(a.id(), mount)]
    {
        cluster.ledger.restore(&backup);
        cluster.begin_rotation(scope);
        cluster.end_rotation();
        let keyring = cluster.barrier.keyring();
        assert!(keyring.path_key(1, Some(&a), mount).is_none(), "the old key is gone");
        let name = keyring.path_key(2, Some(&a), mount).unwrap().encrypt(&[], "x").unwrap();
        assert!(!names.contains(&name), "{scope:?}");
        names.push(name);
    }
}
