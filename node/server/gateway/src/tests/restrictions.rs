//! A listener's restrictions hold over HTTP and gRPC.

use conclave_proto::v1;
use conclave_proto::v1::logical_client::LogicalClient;
use conclave_proto::v1::operator_client::OperatorClient;

use super::grpc::connect;
use super::support::{Server, body};
use crate::Restrictions;

fn restricted(restrictions: Restrictions) -> Server {
    Server::with(|config, _| {
        config.restrictions = restrictions;
        config.unauthenticated_metrics = true;
    })
}

fn read(path: &str) -> v1::LogicalRequest {
    let operation = v1::Operation::Read.into();
    v1::LogicalRequest { operation, path: path.into(), ..Default::default() }
}

/// Every status response that needs no token, concatenated.
async fn statuses(server: &Server) -> String {
    let mut shown = String::new();
    let mut logical = LogicalClient::new(connect(server).await);
    for path in ["sys/health", "sys/seal-status", "sys/leader"] {
        shown += body(&server.send(&format!("GET /v1/{path}"), "x-conclave-client: 1", "").await);
        let data = logical.call(read(path)).await.unwrap().into_inner().data;
        shown += std::str::from_utf8(&data).unwrap();
    }
    shown += body(&server.send("PUT /v1/sys/unseal", "", r#"{"reset":true}"#).await);
    let mut operator = OperatorClient::new(connect(server).await);
    let status = operator.status(v1::NodeStatusRequest {}).await.unwrap().into_inner();
    let reset = v1::UnsealRequest { reset: true, ..Default::default() };
    let unsealed = operator.unseal(reset).await.unwrap().into_inner();
    format!("{shown}{status:?}{unsealed:?}")
}

#[tokio::test(start_paused = true)]
async fn each_redaction_hides_its_own_fields_everywhere() {
    let none = Restrictions::default();
    let texts = ["one:820", "\"conclave\"", "1.21.0", env!("CARGO_PKG_VERSION")];
    for (restrictions, expected) in [
        (none, [true, true, true, true]),
        (Restrictions { redact_addresses: true, ..none }, [false, true, true, true]),
        (Restrictions { redact_cluster_name: true, ..none }, [true, false, true, true]),
        (Restrictions { redact_version: true, ..none }, [true, true, false, false]),
    ] {
        let shown = statuses(&restricted(restrictions)).await;
        assert_eq!(texts.map(|text| shown.contains(text)), expected, "{shown}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_enterprise_suffix_is_reported_everywhere_unless_the_version_is_redacted() {
    for redact_version in [false, true] {
        let server = Server::with(|config, _| {
            config.headers.report_enterprise();
            config.restrictions.redact_version = redact_version;
        });
        let shown = statuses(&server).await;
        assert_eq!(shown.contains(r#""version":"1.21.0+ent""#), !redact_version, "{shown}");
        assert!(!shown.contains("+conclave"), "{shown}");
    }
}

#[tokio::test(start_paused = true)]
async fn disabled_paths_are_denied() {
    let server = restricted(Restrictions {
        disallow_metrics: true,
        disable_replication_status: true,
        ..Restrictions::default()
    });
    let mut client = LogicalClient::new(connect(&server).await);
    for path in ["sys/metrics", "sys/replication/status"] {
        assert_eq!(server.status_of(&format!("GET /v1/{path}"), "", "").await, 403, "{path}");
        let refused = client.call(read(path)).await.unwrap_err();
        assert!(refused.message().contains("disabled on this listener"), "{refused}");
    }
    assert_eq!(server.status_of("GET /v1/echo/a", "", "").await, 200);
}

#[tokio::test(start_paused = true)]
async fn the_request_header_is_required_over_http() {
    let server =
        restricted(Restrictions { require_request_header: true, ..Restrictions::default() });
    for (header, expected) in
        [("", 412), ("x-vault-request: no", 412), ("x-vault-request: true", 200)]
    {
        assert_eq!(server.status_of("GET /v1/echo/a", header, "").await, expected, "{header}");
    }
    LogicalClient::new(connect(&server).await).call(read("echo/a")).await.unwrap();
}
