//! Health checking and reflection, as generic gRPC tools use them.

use conclave_testkit::Cluster;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::Endpoint;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus::{NotServing, Serving};
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;

use crate::live::soon;

#[tokio::test]
async fn a_node_describes_its_services_and_their_health() -> Result<(), Box<dyn std::error::Error>>
{
    let cluster = Cluster::start(1);
    let channel = Endpoint::from_shared(cluster.api().address)?.connect().await?;

    // Each response must arrive while the request stream is still open.
    let (sender, requests) = tokio::sync::mpsc::unbounded_channel();
    let mut reflection = ServerReflectionClient::new(channel.clone());
    let mut responses =
        reflection.server_reflection_info(UnboundedReceiverStream::new(requests)).await?;
    let mut query = async |request| {
        sender
            .send(ServerReflectionRequest { message_request: Some(request), ..Default::default() })
            .unwrap();
        format!("{:?}", soon(responses.get_mut().message()).await)
    };
    let services = query(MessageRequest::ListServices(String::new())).await;
    assert!(services.contains("conclave.v1.Kv") && services.contains("grpc.health.v1.Health"));
    assert!(!services.contains("Peer"), "{services}");
    let symbol = |name: &str| MessageRequest::FileContainingSymbol(format!("conclave.v1.{name}"));
    assert!(query(symbol("Kv.Get")).await.contains("file_descriptor_proto"));
    assert!(query(symbol("Missing")).await.contains("NotFound"));

    let mut health = HealthClient::new(channel);
    let of = |service: &str| HealthCheckRequest { service: service.into() };
    assert_eq!(health.check(of("other")).await.unwrap_err().code(), tonic::Code::NotFound);
    let mut changes = health.watch(of("")).await?.into_inner();
    while soon(changes.message()).await?.unwrap().status() != Serving {}
    cluster.api().post("sys/seal", serde_json::json!({}));
    assert_eq!(soon(changes.message()).await?.unwrap().status(), NotServing);
    for (service, status) in [("conclave.v1.Kv", NotServing), ("conclave.v1.Operator", Serving)] {
        assert_eq!(health.check(of(service)).await?.into_inner().status(), status);
    }
    Ok(())
}
