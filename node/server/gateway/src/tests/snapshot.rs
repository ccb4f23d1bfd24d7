//! Backups over HTTP and gRPC: they are streamed, limited, and never parsed as JSON.

use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_ports::Clock;
use conclave_proto::ErrorCode;
use conclave_proto::v1;
use conclave_proto::v1::operator_client::OperatorClient;
use conclave_proto::v1::restore_snapshot_part::Part;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::Status;

use super::grpc::{code_of, connect, with_token};
use super::support::{Server, TestClock, Transcript, request, status};

const SAVE: &str = "GET /v1/sys/storage/raft/snapshot";
const RESTORE: &str = "POST /v1/sys/storage/raft/snapshot";
const FORCE: &str = "PUT /v1/sys/storage/raft/snapshot-force";
const TOKEN: &str = "x-vault-token: t";

fn take_calls(server: &Server) -> Vec<String> {
    std::mem::take(&mut *server.fake.call_log.lock().unwrap())
}

#[tokio::test(start_paused = true)]
async fn http_streams_backups_both_ways() {
    let server = Server::new();
    let mut transcript = Transcript::default();
    transcript.send(&server, SAVE, TOKEN, "").await;
    transcript.send(&server, SAVE, "", "").await;
    transcript.send(&server, RESTORE, TOKEN, "\u{1}not JSON").await;
    transcript.send(&server, FORCE, TOKEN, "any").await;
    transcript.send(&server, FORCE, "", "any").await;
    for method in ["HEAD", "LIST", "DELETE", "PATCH", "OPTIONS"] {
        let line = format!("{method} /v1/sys/storage/raft/snapshot");
        transcript.send(&server, &line, TOKEN, "").await;
    }
    transcript.send(&server, "GET /v1/sys/storage/raft/snapshot-force", TOKEN, "").await;
    transcript.check("snapshot");
    let expected = [
        "save Read sys/storage/raft/snapshot",
        "save Read sys/storage/raft/snapshot",
        "restore sys/storage/raft/snapshot false 9 intact",
        "restore sys/storage/raft/snapshot-force true 3 intact",
    ];
    assert_eq!(take_calls(&server), expected);
}

#[tokio::test(start_paused = true)]
async fn a_backup_may_be_longer_than_any_request() {
    let server = Server::with(|config, _| config.request_bytes_max = 1000);
    assert_eq!(server.status_of(RESTORE, TOKEN, &"x".repeat(3 << 20)).await, 204);
    assert_eq!(take_calls(&server), ["restore sys/storage/raft/snapshot false 3145728 intact"]);
}

#[tokio::test(start_paused = true)]
async fn a_backup_has_a_limit_of_its_own() {
    let server = Server::with(|config, _| config.backup_bytes_max = 1000);
    assert_eq!(server.status_of(RESTORE, TOKEN, &"x".repeat(1001)).await, 413);
    assert!(take_calls(&server).is_empty(), "its length was announced");
    let chunk = format!("1f4\r\n{}\r\n", "x".repeat(500));
    let unannounced = format!(
        "{RESTORE} HTTP/1.1\r\nhost: c\r\n{TOKEN}\r\ntransfer-encoding: chunked\r\n\r\n{}0\r\n\r\n",
        chunk.repeat(3)
    );
    assert_eq!(status(&server.send_raw(unannounced).await), 400);
    let calls = take_calls(&server);
    assert!(calls[0].contains("1000 the backup exceeds 1000 bytes"), "{calls:?}");
}

#[tokio::test(start_paused = true)]
async fn a_truncated_or_stalled_upload_fails() {
    let server = Server::new();
    let head = format!("{RESTORE} HTTP/1.1\r\nhost: c\r\n{TOKEN}\r\ncontent-length: 9\r\n\r\nab");
    server.send_raw(head.clone()).await;
    assert!(!take_calls(&server).concat().contains("intact"));
    let mut stalled = server.connect();
    stalled.write_all(head.as_bytes()).await.unwrap();
    tokio::time::advance(Duration::from_secs(31)).await;
    let mut response = [0; 12];
    stalled.read_exact(&mut response).await.unwrap();
    assert_eq!(&response, b"HTTP/1.1 400");
    assert!(take_calls(&server)[0].ends_with("2 timed out waiting for more data"));
}

/// A truncated download must not look complete, so the connection ends without the final chunk.
#[tokio::test(start_paused = true)]
async fn a_failed_download_does_not_look_complete() {
    let server = Server::new();
    let headers = format!("{TOKEN}\nx-vault-namespace: broken");
    let response = server.send(SAVE, &headers, "").await;
    assert!(!response.ends_with("0\r\n\r\n"), "{response:?}");
}

#[tokio::test(start_paused = true)]
async fn a_disconnect_cancels_the_download() {
    let server = Server::new();
    let headers = format!("{TOKEN}\nx-vault-namespace: endless");
    let mut reader = server.connect();
    reader.write_all(request(SAVE, &headers, "").as_bytes()).await.unwrap();
    let mut some = vec![0; 1 << 20];
    reader.read_exact(&mut some).await.unwrap();
    assert_eq!(server.fake.open_backups.load(Ordering::SeqCst), 1);
    drop(reader);
    while server.fake.open_backups.load(Ordering::SeqCst) > 0 {
        tokio::task::yield_now().await;
    }
}

fn start(force: bool) -> v1::RestoreSnapshotPart {
    let start = v1::RestoreSnapshotStart { force };
    v1::RestoreSnapshotPart { part: Some(Part::Start(start)) }
}

fn data(bytes: &'static [u8]) -> v1::RestoreSnapshotPart {
    v1::RestoreSnapshotPart { part: Some(Part::Data(bytes.into())) }
}

#[tokio::test(start_paused = true)]
async fn grpc_streams_backups_both_ways() -> Result<(), Status> {
    let server = Server::with(|config, _| config.request_bytes_max = 1000);
    let mut operator = OperatorClient::new(connect(&server).await);
    let saved = operator.save_snapshot(with_token(v1::SaveSnapshotRequest {})).await?;
    let mut saved = saved.into_inner();
    let mut backup = Vec::new();
    while let Some(part) = saved.message().await? {
        backup.extend_from_slice(&part.data);
    }
    assert_eq!(backup, b"onetwothree");
    let refused = operator.save_snapshot(v1::SaveSnapshotRequest {}).await.unwrap_err();
    assert_eq!(code_of(&refused), ErrorCode::PermissionDenied);
    take_calls(&server);
    for force in [false, true] {
        let parts = [start(force), data(b"ab"), data(&[b'c'; 5000])];
        let parts = with_token(futures::stream::iter(parts));
        let restored = operator.restore_snapshot(parts).await?.into_inner();
        assert_eq!((restored.revision, restored.epoch), (9, 2));
    }
    let expected = [
        "restore sys/storage/raft/snapshot false 5002 intact",
        "restore sys/storage/raft/snapshot-force true 5002 intact",
    ];
    assert_eq!(take_calls(&server), expected);
    for parts in [vec![], vec![data(b"a")], vec![start(false), data(b"a"), start(true)]] {
        let parts = with_token(futures::stream::iter(parts));
        let refused = operator.restore_snapshot(parts).await.unwrap_err();
        assert_eq!(code_of(&refused), ErrorCode::InvalidRequest);
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_restore_that_never_starts_blocks_no_request() {
    let server = Server::with(|_, limits| limits.requests_in_flight_max = 1);
    let mut operator = OperatorClient::new(connect(&server).await);
    let stalled = operator.restore_snapshot(futures::stream::pending());
    let other = async {
        TestClock::new().sleep(Duration::from_secs(1)).await;
        server.status_of("GET /v1/echo/a", "", "").await
    };
    let (stalled, other) = tokio::join!(stalled, other);
    assert_eq!((code_of(&stalled.unwrap_err()), other), (ErrorCode::DeadlineExceeded, 200));
}
