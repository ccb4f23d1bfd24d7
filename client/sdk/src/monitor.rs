//! Streams a node's log.

use bytes::Bytes;
use http::Method;
use http_body_util::BodyExt;
use hyper::body::Incoming;

use crate::cluster::Route;
use crate::connect::describe;
use crate::error::Error;
use crate::operator::Operator;
use crate::rest::Call;
use crate::retry::Replay;

/// The log of one node, returned by [`Operator::monitor`].
#[derive(Debug)]
pub struct LogStream(Incoming);

impl LogStream {
    /// Waits for more log output, which may end in the middle of a line. Returns `None` once the
    /// node closes the stream.
    ///
    /// # Errors
    /// [`Error::Unreachable`] if the connection is lost.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let frame = self.0.frame().await.transpose();
        let frame = frame.map_err(|e| Error::Unreachable { attempts: 1, message: describe(&e) })?;
        Ok(frame.and_then(|frame| frame.into_data().ok()))
    }
}

impl Operator {
    /// Streams the log of the node at `address` from `sys/monitor`.
    ///
    /// `level` is `trace`, `debug`, `info`, `warn` or `error`. `format` is `standard` or `json`.
    pub async fn monitor(
        &self,
        address: &str,
        level: &str,
        format: &str,
    ) -> Result<LogStream, Error> {
        let client = self.client.long_running();
        client
            .call(Route::Node(address.parse()?), Replay::Free, |channel| {
                let metadata = client.request(()).into_parts().0;
                let mut call = Call::new(Method::GET, "sys/monitor", metadata);
                call.query.insert("log_level".into(), level.into());
                call.query.insert("log_format".into(), format.into());
                async move {
                    let body = channel.rest.send(call).await?.into_body();
                    Ok(tonic::Response::new(LogStream(body)))
                }
            })
            .await
    }
}
