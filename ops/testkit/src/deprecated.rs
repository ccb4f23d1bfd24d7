//! Released methods of `conclave_e2e::Api`, which is a re-export of [`Api`].

use ureq::http::Response;

use crate::Api;

#[doc(hidden)]
impl Api {
    #[deprecated = "use `send_raw`"]
    pub fn raw(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<Response<Vec<u8>>, ureq::Error> {
        let response = self.send_raw(method, path, headers, body)?;
        let mut builder = Response::builder().status(response.status);
        for (name, value) in response.headers.iter().filter_map(|line| line.split_once(':')) {
            builder = builder.header(name, value.trim());
        }
        Ok(builder.body(response.body)?)
    }
}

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
