//! `X-Forwarded-For` over HTTP and gRPC. Every connection comes from 192.0.2.7.

use conclave_proto::v1;
use conclave_proto::v1::logical_client::LogicalClient;

use super::grpc::connect;
use super::support::{Server, body, status};
use crate::Proxies;
use crate::core::Networks;

fn behind(network: &str, hop_skips: usize, strict: bool) -> Server {
    let networks = Networks::parse(&[network.to_owned()]).unwrap();
    let proxies = Proxies { networks, hop_skips, refuses_others: strict, requires_header: strict };
    Server::with(|config, _| config.proxies = Some(proxies))
}

/// The client address that the service sees, or the status code of the error.
async fn client_address(server: &Server, lists: &str) -> String {
    let headers: Vec<_> = lists.lines().map(|list| format!("x-forwarded-for: {list}")).collect();
    let response = server.send("GET /v1/echo/a", &headers.join("\n"), "").await;
    let echoed: serde_json::Value = serde_json::from_str(body(&response)).unwrap();
    echoed["data"]["client"].as_str().map_or(status(&response).to_string(), str::to_owned)
}

#[tokio::test(start_paused = true)]
async fn the_list_is_read_from_its_end() {
    for (hop_skips, lists, expected) in [
        (0, "10.0.0.1, 10.0.0.2", "10.0.0.2"),
        (0, "förged\n10.0.0.2:4711", "10.0.0.2"),
        (0, "::ffff:10.0.0.2", "10.0.0.2"),
        (0, "[2001:db8::1]:80", "2001:db8::1"),
        (1, "10.0.0.1,10.0.0.2\n10.0.0.3", "10.0.0.2"),
        (1, "10.0.0.1", "400"),
        (0, "10.0.0.1, unknown", "400"),
        (0, "10.0.0.1,", "400"),
        (0, "010.0.0.1", "400"),
    ] {
        let server = behind("192.0.2.0/24", hop_skips, false);
        assert_eq!(client_address(&server, lists).await, expected, "{lists}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_listed_proxy_is_trusted() {
    for (strict, expected) in [(true, "400"), (false, "192.0.2.7")] {
        assert_eq!(client_address(&behind("192.0.2.8", 0, strict), "192.0.2.8").await, expected);
        assert_eq!(client_address(&behind("192.0.2.7", 0, strict), "").await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn grpc_does_not_bypass_the_proxy() {
    let server = behind("192.0.2.7", 0, true);
    let mut client = LogicalClient::new(connect(&server).await);
    let operation = v1::Operation::Read.into();
    let message = v1::LogicalRequest { operation, path: "echo/a".into(), ..Default::default() };
    let refused = client.call(message.clone()).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::InvalidArgument);
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert("x-forwarded-for", "10.0.0.1".parse().unwrap());
    let data = client.call(request).await.unwrap().into_inner().data;
    assert!(String::from_utf8_lossy(&data).contains(r#""client":"10.0.0.1""#));
}
