//! Waiting for Entra ID, on a clock that moves only during waits.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use conclave_cloud::azure::{Environment, Identity, Source};
use conclave_cloud::{Cloud, Exchange, Transport};
use futures::future::{BoxFuture, FutureExt, ready};
use http::{Request, Response};

use crate::client::Client;
use crate::secrets::credentials::REPLICATION_PATIENCE;

/// A directory that denies every change until `replicated_ms`.
struct Directory {
    now_ms: AtomicU64,
    replicated_ms: u64,
}

impl Transport for Directory {
    fn http(&self, request: Request<Bytes>) -> Exchange<'_> {
        let (status, body) = if request.uri().path().ends_with("/token") {
            (200, r#"{"access_token": "token", "expires_in": 3600}"#)
        } else if self.now_ms() < self.replicated_ms {
            (403, r#"{"error": {"code": "Authorization_RequestDenied"}}"#)
        } else {
            (201, "{}")
        };
        ready(Ok(Response::builder().status(status).body(body.into()).unwrap())).boxed()
    }

    fn metadata(&self, _: Request<Bytes>) -> Exchange<'_> {
        unreachable!("the client has a secret")
    }

    fn now_ms(&self) -> u64 {
        self.now_ms.load(Relaxed)
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()> {
        self.now_ms.fetch_add(duration.as_millis().try_into().unwrap(), Relaxed);
        ready(()).boxed()
    }
}

#[tokio::test]
async fn a_denied_principal_is_retried_for_80_seconds() {
    for (replicated_ms, is_created) in [(75_000, true), (81_000, false)] {
        let cloud = Cloud::over(Directory { now_ms: 0.into(), replicated_ms }).with_environment([]);
        let environment = Environment::named(&cloud, "").unwrap();
        let identity = Identity::new(&environment.authority, "t", "c", Source::Secret("s".into()));
        let client =
            Client::new(cloud, environment, Arc::new(identity)).with_patience(REPLICATION_PATIENCE);
        // Elsewhere, a denial is final.
        assert!(client.add_password("1", "name", 0).await.is_err() && client.cloud.now_ms() == 0);
        assert_eq!(client.create_principal("app").await.is_ok(), is_created);
    }
    assert!(REPLICATION_PATIENCE < conclave_mount::EFFECT_LIMIT_MAX);
}
