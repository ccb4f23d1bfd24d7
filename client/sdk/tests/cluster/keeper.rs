//! Background renewal of leases and tokens.

use std::time::{Duration, Instant};

use conclave_sdk::{Client, Error, ErrorCode, Hold, Keeper, Operation};

use crate::fake::{Fault, Nodes};
use crate::soon;

async fn keep_new_lease(client: &Client) -> Keeper {
    let response = client.logical().borrow("db/creds/app").await.expect("a lease");
    client.keep(&response).expect("it has a lease")
}

#[tokio::test]
async fn a_lease_is_renewed_until_its_maximum_ttl() {
    let nodes = Nodes::start(3).await;
    nodes.lock().renewals.extend([Ok(2), Ok(1)]);
    let client = nodes.client().await;
    let begun = Instant::now();
    let mut keeper = keep_new_lease(&client).await;
    assert_eq!(nodes.lock().tags.len(), 1, "a retry would not issue a second lease");
    assert!(matches!(keeper.hold(), Hold::Kept { until: Some(_) }));
    let Hold::Ending { at, why } = soon(keeper.ending()).await else { panic!("it has time left") };
    assert!(why.contains("no longer"), "{why}");
    // Two renewals, each after at least half of the TTL, and one second from the last.
    assert!(at >= begun + Duration::from_secs(3), "{:?}", at - begun);
    assert!(matches!(soon(keeper.changed()).await, Hold::Ended { .. }));
    assert!(Instant::now() >= at);
    assert_eq!(nodes.lock().recorded, [r#"{"increment":2,"lease_id":"db/creds/app/x"}"#; 2]);
}

#[tokio::test]
async fn a_denied_renewal_is_retried_and_a_revoked_lease_ends() {
    let nodes = Nodes::start(1).await;
    let not_now = Err(ErrorCode::PermissionDenied);
    nodes.lock().renewals.extend([not_now, Ok(2), Err(ErrorCode::InvalidRequest)]);
    let client = nodes.client().await;
    let mut keeper = keep_new_lease(&client).await;
    assert!(matches!(soon(keeper.changed()).await, Hold::Ending { .. }));
    assert!(matches!(soon(keeper.changed()).await, Hold::Kept { .. }), "it works again");
    assert!(matches!(soon(keeper.changed()).await, Hold::Ended { .. }));
    assert!(matches!(soon(keeper.ending()).await, Hold::Ended { .. }), "and stays so");
}

#[tokio::test]
async fn hanging_renewals_are_reported_before_the_expiry() {
    let nodes = Nodes::start(3).await;
    let client = nodes.client().await;
    let mut keeper = keep_new_lease(&client).await;
    nodes.lock().node_faults.extend((0..3).map(|node| (node, Fault::Hang)));
    let Hold::Ending { at, .. } = soon(keeper.ending()).await else { panic!("it has time left") };
    assert!(Instant::now() < at);
    assert!(matches!(soon(keeper.changed()).await, Hold::Ending { .. }), "it is still tried");
    let ended = async { while !matches!(keeper.changed().await, Hold::Ended { .. }) {} };
    soon(ended).await;
    assert!(Instant::now() >= at);
}

#[tokio::test]
async fn a_lease_is_renewed_by_the_next_leader() {
    let mut nodes = Nodes::start(3).await;
    let client = nodes.client().await;
    let mut keeper = keep_new_lease(&client).await;
    nodes.lock().leader = Some(1);
    nodes.lock().term += 1;
    nodes.stop(0).await;
    nodes.lock().node_faults.insert(0, Fault::LoseRequest);
    let held = async {
        while nodes.lock().recorded.len() < 2 {
            keeper.changed().await;
        }
    };
    soon(held).await;
    assert!(matches!(keeper.hold(), Hold::Kept { .. }));
}

#[tokio::test]
async fn a_token_is_renewed_for_its_creation_ttl() {
    let nodes = Nodes::start(1).await;
    nodes.lock().renewals.push_back(Ok(3));
    let client = nodes.client().await;
    let begun = Instant::now();
    let mut keeper = client.keep_token().await.expect("it lives");
    let Hold::Kept { until: Some(until) } = soon(keeper.changed()).await else {
        panic!("it was renewed");
    };
    assert!(until >= begun + Duration::from_millis(3500), "half of a second, and three");
    assert_eq!(nodes.lock().recorded, [r#"{"increment":3}"#]);
}

#[tokio::test]
async fn dropping_the_keeper_stops_renewal_and_a_lease_is_required() {
    let nodes = Nodes::start(1).await;
    let client = nodes.client().await;
    drop(keep_new_lease(&client).await);
    tokio::time::sleep(Duration::from_millis(1500)).await;
    assert!(nodes.lock().recorded.is_empty());
    let own = client.logical().call(Operation::Read, "auth/token/lookup-self", None).await;
    let refused = client.keep(&own.expect("a response"));
    assert!(matches!(refused, Err(Error::Argument { .. })));
}
