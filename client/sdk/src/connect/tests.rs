//! Calls whose name server is slow or silent.

use std::sync::mpsc;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::*;
use crate::{Client, Config, ConnectOptions, Error};

/// Sends a request that may not be repeated once it has been sent.
async fn write(mut config: Config, resolver: Resolver) -> Result<u16, Error> {
    config.discover = false;
    let mut options = ConnectOptions::default();
    options.resolver = Some(resolver);
    let request = http::Request::put("/v1/kv/a").body(bytes::Bytes::new()).unwrap();
    Ok(Client::connect_with(config, options).await?.forward(&request).await?.status().as_u16())
}

#[tokio::test]
async fn a_look_up_may_take_longer_than_the_connect_timeout() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    runtime::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            if stream.read(&mut [0; 1024]).await.is_ok() {
                stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.ok();
            }
        }
    });
    let resolver = Resolver::new(move |_| {
        std::thread::sleep(Duration::from_millis(300));
        Ok(vec![([127, 0, 0, 2], 0).into(), address])
    });
    let mut config = Config::new([format!("http://node.test:{}", address.port())]);
    (config.timeouts.connect, config.retry.attempts_max) = (Duration::from_millis(5), 7);
    assert_eq!(write(config, resolver).await, Ok(204));
}

#[tokio::test]
async fn a_silent_name_server_is_reported_within_the_timeout_as_nothing_sent() {
    let (_open, silence) = mpsc::channel();
    let silence = Mutex::new(silence);
    let resolver = Resolver::new(move |_| silence.lock().unwrap().recv().map_err(io::Error::other));
    let mut config = Config::new(["http://node.test:8200"]);
    config.timeouts.request = Duration::from_millis(1500);
    let error = write(config, resolver).await.unwrap_err();
    assert!(matches!(error, Error::Unreachable { .. }), "{error}");
    assert!(error.to_string().contains("the name look-up timed out"), "{error}");
}
