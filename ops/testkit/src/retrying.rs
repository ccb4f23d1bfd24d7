//! Requests that are repeated while a server is starting or has no leader.

use serde_json::Value;

use crate::wait::WAIT_MAX;
use crate::{Api, Response, poll};

/// Repeats a request that gets no response, or one of the statuses given to [`Api::retrying`].
///
/// Every method panics at once on an error status that is neither among those nor awaited, and
/// after two minutes. These statuses are transient:
///
/// | Status | When |
/// |---|---|
/// | 503 | The node is sealed or has no leader |
/// | 501 | The node has not yet created or joined its cluster |
/// | 429, 474 | From `sys/health`: the node is a follower, or is not ready |
#[derive(Clone, Copy)]
#[must_use]
pub struct Retrying<'a> {
    pub(crate) api: &'a Api,
    pub(crate) statuses: &'a [u16],
}

impl Retrying<'_> {
    /// Repeats a GET until it succeeds, and returns the whole response body.
    #[track_caller]
    pub fn get(self, path: &str) -> Value {
        self.ok("GET", path, Value::Null)
    }

    /// Repeats a POST until it succeeds, and returns the whole response body.
    #[track_caller]
    pub fn post(self, path: &str, body: Value) -> Value {
        self.ok("POST", path, body)
    }

    /// Repeats a request until it succeeds, and returns the whole response body.
    #[track_caller]
    pub fn ok(self, method: &str, path: &str, body: Value) -> Value {
        self.until(method, path, body, Response::is_success).json()
    }

    /// Repeats a GET until its JSON body meets the condition, and returns the body. That may be the
    /// body of a transient status.
    #[track_caller]
    pub fn wait_for(self, path: &str, condition: impl Fn(&Value) -> bool) -> Value {
        let holds = |response: &Response| self.allows(response) && condition(&response.json());
        self.until("GET", path, Value::Null, holds).json()
    }

    /// Repeats a GET until its status is exactly `expected`, and returns the body.
    #[track_caller]
    pub fn wait_for_status(self, path: &str, expected: u16) -> Value {
        self.until("GET", path, Value::Null, |response| response.status == expected).json()
    }

    /// Repeats a request until its response meets the condition, and returns that response.
    ///
    /// # Panics
    /// If another response is neither a success nor transient, or after two minutes.
    #[track_caller]
    pub fn until(
        self,
        method: &str,
        path: &str,
        body: Value,
        condition: impl Fn(&Response) -> bool,
    ) -> Response {
        let mut last = None;
        let what = format!("{method} {path} at {}", self.api.address);
        let outcome = poll(&what, WAIT_MAX, || match self.api.send(method, path, &body) {
            Ok(response) if condition(&response) => Some(Ok(response)),
            Ok(response) if !self.allows(&response) => Some(Err(response)),
            other => {
                last = Some(other);
                None
            }
        });
        match outcome {
            Ok(Ok(response)) => response,
            Ok(Err(response)) => {
                panic!("{what} is repeated only after {:?}: {response}", self.statuses)
            }
            Err(error) => panic!("{error}; last outcome: {last:?}"),
        }
    }

    fn allows(self, response: &Response) -> bool {
        response.is_success() || self.statuses.contains(&response.status)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    use super::*;

    /// A server that responds with these statuses, each also as the body. For 0 it only disconnects.
    fn serve(statuses: &'static [u16]) -> Api {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let api = Api::new(&format!("http://{}", listener.local_addr().unwrap()), "", None);
        let respond = move || {
            for (status, mut stream) in statuses.iter().zip(listener.incoming().flatten()) {
                BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
                if *status != 0 {
                    write!(stream, "HTTP/1.1 {status} -\r\ncontent-length: 3\r\n\r\n{status}")
                        .unwrap();
                }
            }
        };
        std::thread::Builder::new().spawn(respond).unwrap();
        api
    }

    #[test]
    fn connection_errors_and_named_statuses_are_repeated() {
        assert_eq!(serve(&[0, 503, 200]).retrying(&[503]).get("a"), 200);
        assert_eq!(serve(&[200, 403]).retrying(&[]).wait_for_status("a", 403), 403);
    }

    #[test]
    #[should_panic(expected = "only after [503]: 500")]
    fn another_status_fails_although_the_next_attempt_would_succeed() {
        serve(&[503, 500, 200]).retrying(&[503]).get("a");
    }

    #[test]
    #[should_panic(expected = "only after [503]: 403")]
    fn the_body_of_another_status_meets_no_condition() {
        serve(&[403]).retrying(&[503]).wait_for("a", |_| true);
    }
}
