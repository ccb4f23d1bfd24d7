//! The outbound connections of a device's client.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use conclave_kernel::Error;
use conclave_mount::{Network, TlsOptions};
use futures::future::BoxFuture;

/// Confines each call to a namespace's limits. [`Network::for_namespace`] alone serves one request: it
/// counts all responses against one memory limit, which a long-lived client would use up.
pub(super) struct PerCall {
    pub(super) node: Arc<dyn Network>,
    pub(super) namespace_path: String,
}

type Call<'a, T> = BoxFuture<'a, Result<T, Error>>;

impl PerCall {
    fn confined(&self) -> Arc<dyn Network> {
        self.node.for_namespace(&self.namespace_path).unwrap_or_else(|| self.node.clone())
    }
}

impl Network for PerCall {
    fn resolve<'a>(&'a self, host: &'a str, port: u16) -> Call<'a, Vec<SocketAddr>> {
        Box::pin(async move { self.confined().resolve(host, port).await })
    }

    fn http<'a>(
        &'a self,
        request: http::Request<Bytes>,
        tls: &'a TlsOptions,
    ) -> Call<'a, http::Response<Bytes>> {
        Box::pin(async move { self.confined().http(request, tls).await })
    }

    fn metadata(&self, request: http::Request<Bytes>) -> Call<'_, http::Response<Bytes>> {
        Box::pin(async move { self.confined().metadata(request).await })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use conclave_mount::Offline;
    use futures::FutureExt;

    use super::*;

    /// Records each confinement.
    #[derive(Default)]
    struct Node(Mutex<Vec<String>>);

    impl Network for Node {
        fn resolve<'a>(&'a self, _: &'a str, _: u16) -> Call<'a, Vec<SocketAddr>> {
            unreachable!("the call is not confined")
        }

        fn http<'a>(
            &'a self,
            _: http::Request<Bytes>,
            _: &'a TlsOptions,
        ) -> Call<'a, http::Response<Bytes>> {
            unreachable!("the call is not confined")
        }

        fn for_namespace(&self, path: &str) -> Option<Arc<dyn Network>> {
            self.0.lock().unwrap().push(path.into());
            Some(Arc::new(Offline))
        }
    }

    #[test]
    fn each_call_gets_limits_of_its_own() {
        let (node, tls) = (Arc::new(Node::default()), TlsOptions::default());
        let network = PerCall { node: node.clone(), namespace_path: "team/".into() };
        for _ in 0..2 {
            network.http(http::Request::default(), &tls).now_or_never().unwrap().unwrap_err();
        }
        assert_eq!(*node.0.lock().unwrap(), ["team/", "team/"]);
    }
}
