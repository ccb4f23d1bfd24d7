//! The gRPC API.

use std::convert::Infallible;
use std::task::{Context, Poll};

use conclave_proto::ErrorCode;
use conclave_proto::v1;
use conclave_proto::v1::kv_client::KvClient;
use conclave_proto::v1::logical_client::LogicalClient;
use conclave_proto::v1::operator_client::OperatorClient;
use conclave_proto::v1::session_client::SessionClient;
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tonic::body::Body;
use tonic::{Code, Request, Status};

use super::support::{ALL_CODES, Server, body, spawn};

/// One HTTP/2 connection as the transport of generated clients.
#[derive(Clone)]
pub(super) struct Channel(http2::SendRequest<Body>);

impl tower_service::Service<http::Request<Body>> for Channel {
    type Response = http::Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let path = request.uri().path_and_query().unwrap().as_str();
        *request.uri_mut() = format!("https://conclave{path}").parse().unwrap();
        self.0.send_request(request).boxed()
    }
}

pub(super) async fn connect(server: &Server) -> Channel {
    let io = TokioIo::new(server.connect());
    let (sender, connection) = http2::handshake(TokioExecutor::new(), io).await.unwrap();
    spawn(Box::pin(async move {
        let _ = connection.await;
    }));
    Channel(sender)
}

pub(super) fn with_token<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", "Bearer hvs.t".parse().unwrap());
    request
}

pub(super) fn code_of(status: &Status) -> ErrorCode {
    let number = status.metadata().get("conclave-error").expect("the status has an error code");
    ErrorCode::from_wire(number.to_str().unwrap().parse().unwrap()).unwrap()
}

fn logical(operation: v1::Operation, path: &str) -> v1::LogicalRequest {
    v1::LogicalRequest { operation: operation.into(), path: path.into(), ..Default::default() }
}

#[tokio::test(start_paused = true)]
async fn a_logical_call_becomes_the_same_request_as_over_http() {
    let server = Server::new();
    let mut client = LogicalClient::new(connect(&server).await);
    let mut request = with_token(v1::LogicalRequest {
        body: r#"{"a":1}"#.into(),
        namespace: "team/".into(),
        query: [("version".to_owned(), "2".to_owned())].into(),
        request_id: Some(v1::RequestTag { session: "s".into(), sequence: 4, low_water: 3 }),
        read_level: Some(v1::ReadLevel { kind: Some(v1::read_level::Kind::AtRevision(9)) }),
        ..logical(v1::Operation::Write, "echo/a")
    });
    request.set_timeout(std::time::Duration::from_secs(5));
    let response = client.call(request).await.unwrap().into_inner();
    assert_eq!(response.revision, 7);
    assert_eq!(response.request_id, "00000000-0000-0000-0000-000000000001");
    let echoed: serde_json::Value = serde_json::from_slice(&response.data).unwrap();
    assert_eq!(
        echoed,
        serde_json::json!({
            "operation": "update", "path": "echo/a", "namespace": "team/", "token": "hvs.t",
            "body": r#"{"a":1}"#, "query": {"version": "2"}, "client": "192.0.2.7",
            "sequence": 4, "read_level": "AtRevision(9)", "time_limit_ms": 5000,
        })
    );
}

/// The core does not serve `sys/health` and similar paths, but gRPC-only clients need them too.
#[tokio::test(start_paused = true)]
async fn status_endpoints_are_the_same_over_grpc_and_http() {
    let server = Server::new();
    server.fake.set(|status| (status.sealed, status.leader_id) = (true, 0));
    let mut client = LogicalClient::new(connect(&server).await);
    for path in ["sys/health", "sys/seal-status", "sys/leader", "sys/init"] {
        let request = logical(v1::Operation::Read, path);
        let reply = client.call(request).await.unwrap().into_inner();
        let response = server.send(&format!("GET /v1/{path}"), "", "").await;
        assert_eq!(reply.data, body(&response), "{path}");
    }
    assert_eq!(server.fake.calls.load(std::sync::atomic::Ordering::SeqCst), 0);
    let written = client.call(logical(v1::Operation::Write, "sys/health")).await;
    assert!(written.is_err(), "the node serves only reads itself");
}

/// With this flag, a client can print the HTTP format without its own list of paths.
#[tokio::test(start_paused = true)]
async fn the_bare_flag_matches_the_http_envelope() {
    let server = Server::new();
    let mut client = LogicalClient::new(connect(&server).await);
    for (path, bare) in [
        ("sys/health", true),
        ("sys/metrics", true),
        ("sys/rekey/init", true),
        ("sys/internal/specs/openapi", true),
        ("identity/oidc/provider/fine/.well-known/keys", true),
        ("identity/oidc/provider/fine/other", false),
        ("sys/mounts", false),
        ("secret/data/app", false),
    ] {
        let reply = client.call(logical(v1::Operation::Read, path)).await.unwrap().into_inner();
        let response = server.send(&format!("GET /v1/{path}"), "", "").await;
        let is_enveloped = body(&response).starts_with(r#"{"request_id":"#);
        assert_eq!((reply.bare, is_enveloped), (bare, !bare), "{path}: {response}");
    }
    let mut help = logical(v1::Operation::Read, "sys/mounts");
    help.query.insert("help".into(), "1".into());
    assert!(client.call(help).await.unwrap().into_inner().bare);
}

#[tokio::test(start_paused = true)]
async fn every_error_carries_its_code() {
    let server = Server::new();
    let mut client = LogicalClient::new(connect(&server).await);
    for code in ALL_CODES {
        let request = logical(v1::Operation::Read, &format!("errors/{code:?}"));
        let status = client.call(request).await.unwrap_err();
        assert_eq!(code_of(&status), ErrorCode::from_engine(code));
        assert_eq!(status.code(), ErrorCode::from_engine(code).grpc_code());
        assert_eq!(status.message(), "what went wrong; what to do");
    }
}

/// HTTP returns an error's data in the body, so gRPC must carry it in the status metadata.
#[tokio::test(start_paused = true)]
async fn an_errors_data_is_carried_in_metadata() {
    let server = Server::new();
    let mut client = LogicalClient::new(connect(&server).await);
    let data_of = |status: &Status| {
        let data = status.metadata().get_bin("conclave-error-data-bin")?;
        Some(serde_json::from_slice::<serde_json::Value>(&data.to_bytes().unwrap()).unwrap())
    };
    let read = |path: &str| logical(v1::Operation::Read, path);
    let deleted = client.call(read("secret/data/deleted")).await.unwrap_err();
    assert_eq!(code_of(&deleted), ErrorCode::NotFound);
    assert_eq!(data_of(&deleted).unwrap()["metadata"]["version"], 3);
    let hint = client.call(read("secret/app")).await.unwrap_err();
    assert_eq!(data_of(&hint), Some(serde_json::Value::Null));
    let missing = client.call(read("nothing")).await.unwrap_err();
    assert_eq!(data_of(&missing), None);
    // Data above the client's header limit is omitted, and the error still arrives.
    let large = client.call(read("errors/large-data")).await.unwrap_err();
    assert_eq!((code_of(&large), data_of(&large)), (ErrorCode::NotFound, None));
}

#[tokio::test(start_paused = true)]
async fn grpc_rejects_the_same_requests_as_http() {
    let server = Server::new();
    let mut client = LogicalClient::new(connect(&server).await);
    for path in ["", "/", "a//b", "/a", "a/../b", "a/%2e%2e/b", "a\u{0}b", r"a\..\b"] {
        let status = client.call(logical(v1::Operation::Read, path)).await.unwrap_err();
        assert_eq!(code_of(&status), ErrorCode::InvalidRequest, "{path}");
    }
    for body in ["[]", "{", "{\"a\":1,\"a\":2}"] {
        let mut request = logical(v1::Operation::Write, "echo/a");
        request.body = body.into();
        let status = client.call(request).await.unwrap_err();
        assert_eq!(code_of(&status), ErrorCode::InvalidRequest, "{body}");
    }
    let status = client.call(logical(v1::Operation::Unspecified, "echo/a")).await.unwrap_err();
    assert_eq!(code_of(&status), ErrorCode::InvalidRequest);
    let mut request = logical(v1::Operation::Write, "echo/a");
    request.request_id = Some(v1::RequestTag::default());
    assert_eq!(client.call(request).await.unwrap_err().code(), Code::InvalidArgument);
    assert_eq!(server.fake.calls.load(std::sync::atomic::Ordering::SeqCst), 0);
    let status = client.call(logical(v1::Operation::Write, "panic")).await.unwrap_err();
    assert_eq!(code_of(&status), ErrorCode::Internal);
    let status = client.call(logical(v1::Operation::Read, "panic")).await.unwrap_err();
    assert_eq!(code_of(&status), ErrorCode::Internal);
}

#[tokio::test(start_paused = true)]
async fn large_messages_are_rejected_before_they_are_buffered() {
    let server = Server::with(|config, _| config.request_bytes_max = 100_000);
    let mut client = LogicalClient::new(connect(&server).await);
    let mut request = logical(v1::Operation::Write, "echo/a");
    request.body = vec![b' '; 200_000].into();
    let status = client.call(request).await.unwrap_err();
    assert_eq!(code_of(&status), ErrorCode::TooLarge);
}

#[tokio::test(start_paused = true)]
async fn kv_calls_map_to_typed_responses() -> Result<(), Status> {
    let server = Server::new();
    let mut kv = KvClient::new(connect(&server).await);
    let (mount, path) = ("secret".to_owned(), "app".to_owned());
    let put = v1::KvPutRequest {
        mount: mount.clone(),
        path: path.clone(),
        data: r#"{"a":"b"}"#.into(),
        cas: Some(1),
        request_id: None,
    };
    let response = kv.put(with_token(put.clone())).await?.into_inner();
    assert_eq!((response.version, response.revision), (2, 7));
    assert_eq!(response.created_time, "2026-11-25T00:00:00Z");
    // The data cannot inject fields into the enclosing body.
    let status = kv.put(v1::KvPutRequest { data: "{},\"x\":{}".into(), ..put }).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);

    let get = v1::KvGetRequest { mount: "secret/".into(), path, ..Default::default() };
    let response = kv.get(get.clone()).await?.into_inner();
    assert_eq!((&response.data[..], response.version), (&br#"{"a":"b"}"#[..], 2));
    let deleted = v1::KvGetRequest { path: "deleted".into(), ..get.clone() };
    let response = kv.get(deleted).await?.into_inner();
    assert_eq!((response.data.len(), response.version), (0, 3));
    assert_eq!(response.deletion_time, "2026-11-25T00:00:01Z");
    let missing = v1::KvGetRequest { path: "missing".into(), ..get.clone() };
    assert_eq!(kv.get(missing).await.unwrap_err().code(), Code::NotFound);
    let elsewhere = v1::KvGetRequest { path: "hint".into(), ..get.clone() };
    assert_eq!(kv.get(elsewhere).await.unwrap_err().code(), Code::NotFound);
    for bad in [
        v1::KvGetRequest { mount: String::new(), ..get.clone() },
        v1::KvGetRequest { path: String::new(), ..get.clone() },
        v1::KvGetRequest { path: "../metadata/app".into(), ..get },
    ] {
        assert_eq!(kv.get(bad).await.unwrap_err().code(), Code::InvalidArgument);
    }

    let list = v1::KvListRequest { mount: mount.clone(), ..Default::default() };
    assert_eq!(kv.list(list).await?.into_inner().keys, ["app", "dir/"]);
    let delete = v1::KvDeleteRequest { mount, path: "app".into(), ..Default::default() };
    assert_eq!(kv.delete(delete).await?.into_inner().revision, 8);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn kv_calls_use_the_http_paths() -> Result<(), Status> {
    let server = Server::new();
    let mut kv = KvClient::new(connect(&server).await);
    // The echo response lacks the fields of a `KvPutResponse`, which is an internal error. A delete
    // needs no fields, so it succeeds.
    let delete = v1::KvDeleteRequest {
        mount: "echo".into(),
        path: "a/b".into(),
        versions: vec![1, 2],
        ..Default::default()
    };
    assert_eq!(kv.delete(delete).await?.into_inner().revision, 7);
    let put = v1::KvPutRequest { mount: "echo".into(), path: "a".into(), ..Default::default() };
    assert_eq!(code_of(&kv.put(put).await.unwrap_err()), ErrorCode::Internal);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn operator_and_session_calls_reach_the_service() -> Result<(), Status> {
    let server = Server::new();
    let transport = connect(&server).await;
    let mut operator = OperatorClient::new(transport.clone());
    let status = operator.status(v1::NodeStatusRequest {}).await?.into_inner();
    assert_eq!((status.node_name.as_str(), status.leader_id, status.sealed), ("one", 1, false));
    assert_eq!(status.reason, "");
    server.fake.set(|status| status.reason = "rejoin it".into());
    let status = operator.status(v1::NodeStatusRequest {}).await?.into_inner();
    assert_eq!(status.reason, "rejoin it");
    let init = v1::InitRequest { secret_shares: 5, secret_threshold: 3 };
    let response = operator.init(init).await?.into_inner();
    assert_eq!(
        (&response.keys[0][..], response.root_token.as_str()),
        (&[1, 2, 255][..], "hvs.root")
    );
    let init = v1::InitRequest { secret_shares: 300, secret_threshold: 3 };
    assert_eq!(operator.init(init).await.unwrap_err().code(), Code::InvalidArgument);
    operator.unseal(v1::UnsealRequest { key: vec![7].into(), ..Default::default() }).await?;
    let empty = v1::UnsealRequest::default();
    assert_eq!(operator.unseal(empty).await.unwrap_err().code(), Code::InvalidArgument);
    operator.seal(v1::SealRequest {}).await?;
    operator.step_down(v1::StepDownRequest {}).await?;
    let members = operator.members(v1::MembersRequest {}).await?.into_inner();
    assert_eq!((members.index, members.members[0].node_id), (5, 1));
    assert_eq!((members.epoch, members.backup_key.as_str()), (3, "ab"));
    let member = &members.members[0];
    assert_eq!((member.cluster_addr.as_str(), member.applied_index), ("one:8201", 40));
    assert!(member.reachable && member.unfit && !member.sealed);
    assert_eq!(member.state_hash.as_ref(), [1, 2]);
    let grant = operator.create_join_token(v1::CreateJoinTokenRequest { ttl_ms: 1 }).await?;
    assert_eq!(grant.into_inner().ttl_ms, 600_000);
    operator.remove_member(v1::RemoveMemberRequest { server_id: "two".into() }).await?;
    let join = v1::JoinClusterRequest { join_token: "jt".into(), ..Default::default() };
    operator.join_cluster(join).await?;
    let last_call = server.fake.call_log.lock().unwrap().last().cloned().unwrap();
    assert_eq!(last_call, "join None Some(\"jt\") false");
    operator.promote_member(v1::PromoteMemberRequest { server_id: "two".into() }).await?;
    operator.demote_member(v1::DemoteMemberRequest { server_id: "two".into() }).await?;

    let mut session = SessionClient::new(transport);
    let opened = session.open(v1::SessionOpenRequest { ttl_ms: 5000 }).await?.into_inner();
    assert_eq!((&opened.session[..], opened.ttl_ms), (&b"sess"[..], 5000));
    session.close(v1::SessionCloseRequest { session: opened.session }).await?;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn join_accepts_an_api_url() -> Result<(), Status> {
    let server = Server::new();
    let mut operator = OperatorClient::new(connect(&server).await);
    let join =
        |url: &str| v1::JoinClusterRequest { leader_api_addr: url.into(), ..Default::default() };
    operator.join_cluster(join("https://two:8200")).await?;
    let status = operator.join_cluster(join("two:8200")).await.unwrap_err();
    assert_eq!(code_of(&status), ErrorCode::InvalidRequest);
    assert_eq!(*server.fake.call_log.lock().unwrap(), ["join Some(\"two:8201\") None false"]);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn http_is_served_over_http_2_as_well() -> Result<(), Infallible> {
    let server = Server::new();
    let mut channel = connect(&server).await;
    let request = http::Request::get("/v1/secret/data/app").body(Body::empty()).unwrap();
    let response = tower_service::Service::call(&mut channel, request).await.unwrap();
    assert_eq!(response.status(), 200);
    assert_eq!(response.headers()["x-conclave-revision"], "7");
    let request = http::Request::builder().method("LIST").uri("/v1/secret/metadata");
    let request = request.body(Body::empty()).unwrap();
    let response = tower_service::Service::call(&mut channel, request).await.unwrap();
    assert_eq!(response.status(), 200);
    Ok(())
}
