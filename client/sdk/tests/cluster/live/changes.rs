//! Transactions and watches, through the SDK and through the generated gRPC clients.

use conclave_proto::v1::txn_client::TxnClient;
use conclave_proto::v1::watch_client::WatchClient;
use conclave_proto::v1::{TxnAction, TxnOperation, TxnRequest, WatchRequest};
use conclave_sdk::{ConnectOptions, Error, ErrorCode, Transaction};
use conclave_testkit::Cluster;
use serde_json::json;
use tonic::transport::Endpoint;

use crate::live::{connect, soon, start};

#[tokio::test]
async fn a_transaction_arrives_as_one_batch() -> Result<(), Error> {
    let (cluster, grpc) = start().await;
    let http = connect(&cluster.api().address, ConnectOptions::default().with_http1_only()).await;
    for (version, client) in (0..).zip([grpc, http]) {
        let mut watch = client.watch("secret/");
        let mut batch = watch.next().await?;
        let transaction = Transaction::new()
            .write("secret/a", json!({"n": 1}))
            .cas(version)
            .read("secret/a")
            .delete("secret/a");
        client.commit(&transaction.clone().dry_run()).await?;
        let committed = client.commit(&transaction).await?;
        assert_eq!(committed.results[1].data, Some(json!({"n": 1})));
        let again = client.commit(&transaction).await.unwrap_err();
        assert_eq!(again.code(), Some(ErrorCode::CasMismatch));
        while batch.revision < committed.revision {
            batch = watch.next().await?;
        }
        let events: Vec<_> = batch.events.iter().map(|it| (&*it.operation, it.revision)).collect();
        assert_eq!(events, ["data-write", "data-delete"].map(|it| (it, committed.revision)));
    }
    Ok(())
}

#[tokio::test]
async fn the_typed_services_commit_and_stream() -> Result<(), Box<dyn std::error::Error>> {
    fn as_root<T>(message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        request.metadata_mut().insert("x-vault-token", Cluster::TOKEN.parse().expect("ASCII"));
        request
    }
    let cluster = Cluster::start(1);
    let channel = Endpoint::from_shared(cluster.api().address)?.connect().await?;
    let operations = [(TxnAction::Write, r#"{"n":1}"#), (TxnAction::Read, "")].map(|(op, data)| {
        TxnOperation { op: op.into(), path: "secret/a".into(), data: data.into(), cas: None }
    });
    let request = TxnRequest { operations: operations.into(), ..Default::default() };
    let committed = TxnClient::new(channel.clone()).commit(as_root(request)).await?.into_inner();
    assert_eq!(committed.results[1].data, r#"{"n":1}"#);

    let request = WatchRequest { after: Some(committed.revision - 1), ..Default::default() };
    let mut client = WatchClient::new(channel);
    let anonymous = client.subscribe(request.clone()).await.unwrap_err();
    assert_eq!(anonymous.code(), tonic::Code::PermissionDenied);
    let mut batches = client.subscribe(as_root(request)).await?.into_inner();
    assert!(soon(batches.message()).await?.unwrap().events.is_empty());
    assert_eq!(soon(batches.message()).await?.unwrap().events[0].path, "secret/a");
    cluster.api().post("sys/seal", json!({}));
    let end = soon(async {
        while batches.message().await?.is_some() {}
        Ok(())
    });
    assert_eq!(ErrorCode::of(&end.await.unwrap_err()), Some(ErrorCode::Sealed));
    Ok(())
}
