//! A namespace with stalled servers, slow DNS or large responses, and its neighbors.

use std::sync::mpsc;

use conclave_base::ErrorCode;
use futures::future::join_all;

use super::*;
use crate::shares::{NAMESPACE, TREE};

#[tokio::test]
async fn stalled_servers_use_only_their_namespaces_connections() {
    let (node, plain) = (direct(&[]), TlsOptions::default());
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let stalled = format!("http://{}/", silent.local_addr().unwrap());
    let healthy = Server::start(1, None, |_| ok("hello")).await;
    let (healthy, noisy) = (healthy.url("http", "/"), node.for_namespace("a/").unwrap());

    let count = NAMESPACE.connections + NAMESPACE.waiters;
    let mut requests: Vec<_> = (0..count).map(|_| get(&*noisy, &stalled, &plain).boxed()).collect();
    assert!(requests.iter_mut().all(|request| request.now_or_never().is_none()));
    assert_eq!(get(&*noisy, &healthy, &plain).await.unwrap_err().code, ErrorCode::Busy);
    for path in ["a/b/", "b/", ""] {
        get(&*node.for_namespace(path).unwrap(), &healthy, &plain).await.unwrap();
    }
    get(&node, &healthy, &plain).await.unwrap();

    drop(requests);
    get(&*noisy, &healthy, &plain).await.unwrap();
}

#[tokio::test]
async fn more_namespaces_do_not_give_a_tenant_more_connections() {
    let node = direct(&[]);
    let reserve = async |path: String| node.for_namespace(&path).unwrap().reserve().await.unwrap();
    let mut held = join_all((0..TREE.connections).map(|n| reserve(format!("a/{n}/")))).await;
    let mut waiting = reserve("a/new/".into()).boxed();
    assert!((&mut waiting).now_or_never().is_none());
    reserve("ab/".into()).await;
    held.pop();
    waiting.await;
}

#[tokio::test]
async fn an_abandoned_lookup_counts_until_its_thread_is_free() {
    static STALL: Mutex<Option<mpsc::Receiver<()>>> = Mutex::new(None);
    let (release, stall) = mpsc::channel();
    *STALL.lock().unwrap() = Some(stall);
    let mut node = direct(&[]);
    node.resolver = |host, port| {
        if host == "slow.test" {
            let _ = STALL.lock().unwrap().as_ref().unwrap().recv();
        }
        Ok(vec![(Ipv4Addr::LOCALHOST, port).into()])
    };
    let resolve = async |path, host| node.for_namespace(path).unwrap().resolve(host, 1).await;
    for _ in 0..NAMESPACE.lookups {
        assert!(resolve("a/", "slow.test").now_or_never().is_none());
    }
    let mut waiting: Vec<_> =
        (0..NAMESPACE.waiters).map(|_| Box::pin(resolve("a/", "fast.test"))).collect();
    assert!(waiting.iter_mut().all(|lookup| lookup.now_or_never().is_none()));
    assert_eq!(resolve("a/", "fast.test").await.unwrap_err().code, ErrorCode::Busy);
    for (path, host) in [("a/", "127.0.0.1"), ("b/", "fast.test"), ("", "fast.test")] {
        resolve(path, host).await.unwrap();
    }
    drop(release);
    assert!(join_all(waiting).await.iter().all(Result::is_ok));
}

#[tokio::test]
async fn responses_count_against_their_namespace_until_the_request_ends() {
    let (node, plain) = (direct(&[]), TlsOptions::default());
    let page = ok(&format!("[{}0]", r#"{"":0},"#.repeat(50_000)));
    let server = Server::start(1, None, move |_| page.clone()).await;
    let url = server.url("http", "/");
    let request = async |path| {
        let network = node.for_namespace(path).unwrap();
        get(&*network, &url, &plain).await.map(|_| network).map_err(|error| error.code)
    };
    let first = request("a/").await.unwrap();
    assert_eq!(request("a/").await.err(), Some(ErrorCode::Busy));
    request("b/").await.unwrap();
    drop(first);
    request("a/").await.unwrap();
}

#[tokio::test]
async fn only_the_root_namespace_reaches_the_nodes_credential_service() {
    let (node, server) = (direct(&[]), Server::start(1, None, |_| ok("token")).await);
    let request = || Request::get(server.url("http", "/")).body(Bytes::new()).unwrap();
    assert!(node.for_namespace("a/").unwrap().metadata(request()).await.is_err());
    assert_eq!(server.heads(), "");
    node.for_namespace("").unwrap().metadata(request()).await.unwrap();
}
