//! Released methods of [`Api`] that have a replacement.

use serde_json::Value;

use crate::{Api, Response};

#[doc(hidden)]
impl Api {
    #[deprecated = "use `retrying`"]
    #[track_caller]
    pub fn wait_for(&self, path: &str, condition: impl Fn(&Value) -> bool) -> Value {
        self.retrying(&every_status()).wait_for(path, condition)
    }

    #[deprecated = "use `retrying`"]
    #[track_caller]
    pub fn wait_for_status(&self, path: &str, expected: u16) -> Value {
        self.retrying(&every_status()).wait_for_status(path, expected)
    }

    #[deprecated = "use `retrying`"]
    #[track_caller]
    pub fn retry(&self, method: &str, path: &str, body: Value) -> Value {
        self.retrying(&every_status()).ok(method, path, body)
    }

    #[deprecated = "use `retrying`"]
    #[track_caller]
    pub fn until(
        &self,
        method: &str,
        path: &str,
        body: Value,
        condition: impl Fn(&Response) -> bool,
    ) -> Response {
        self.retrying(&every_status()).until(method, path, body, condition)
    }

    #[cfg(feature = "deprecated")]
    #[deprecated = "use `send_raw`"]
    pub fn raw(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<ureq::http::Response<Vec<u8>>, ureq::Error> {
        let response = self.send_raw(method, path, headers, body)?;
        let mut builder = ureq::http::Response::builder().status(response.status);
        for (name, value) in response.headers.iter().filter_map(|line| line.split_once(':')) {
            builder = builder.header(name, value.trim());
        }
        Ok(builder.body(response.body)?)
    }
}

fn every_status() -> Vec<u16> {
    (100..1000).collect()
}

#[cfg(feature = "deprecated")]
#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    use super::*;

    #[test]
    #[expect(deprecated, reason = "the method under test")]
    fn raw_returns_the_status_headers_and_body() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let api = Api::new(&format!("http://{}", listener.local_addr().unwrap()), "", None);
        let response = std::thread::scope(|scope| {
            scope.spawn(|| {
                let mut stream = listener.accept().unwrap().0;
                BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
                let reply = b"HTTP/1.1 404 Not Found\r\nx-a: b:c\r\ncontent-length: 2\r\n\r\nno";
                stream.write_all(reply).unwrap();
            });
            api.raw("GET", "a", &[], b"").unwrap()
        });
        assert_eq!(response.status(), 404);
        assert_eq!(response.headers()["x-a"], "b:c");
        assert_eq!(response.body(), b"no");
    }
}
