//! HTTP/1.1 responses (RFC 9112).
//!
//! Tests send malformed requests and inspect exact responses, which HTTP libraries do not allow.

use std::borrow::Cow;
use std::fmt;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};

use serde_json::Value;

/// A connection, with or without TLS.
pub trait Stream: Read + Write + Send {}

impl<T: Read + Write + Send> Stream for T {}

/// Writes `request` unchanged and reads one response.
///
/// A failed write is ignored: a server that refuses a request early may stop reading it.
///
/// # Errors
/// There was no complete response.
pub fn exchange(mut stream: impl Read + Write, request: &[u8]) -> io::Result<Response> {
    let written = stream.write_all(request).and_then(|()| stream.flush());
    Response::read(&mut BufReader::new(stream)).map_err(|error| written.err().unwrap_or(error))
}

/// A complete HTTP response.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The header lines as they were received, without line endings.
    pub headers: Vec<String>,
    /// The body, without chunk framing.
    pub body: Vec<u8>,
}

impl Response {
    /// Reads the response to any request but `HEAD`. A body that has neither a length nor chunks
    /// extends to the end of the input.
    ///
    /// An asynchronous caller passes the bytes that it has received as a `&mut &[u8]`.
    ///
    /// # Errors
    /// [`ErrorKind::UnexpectedEof`] if the response is incomplete, and another kind if it is not HTTP.
    pub fn read(input: &mut impl BufRead) -> io::Result<Self> {
        let line = read_line(input)?;
        let code = line.strip_prefix("HTTP/").and_then(|rest| rest.split(' ').nth(1));
        let status = code.and_then(|code| code.parse().ok()).ok_or_else(|| invalid(&line))?;
        let mut response = Self { status, headers: read_headers(input)?, body: Vec::new() };
        if matches!(status, 100..200 | 204 | 304) {
            return Ok(response);
        }
        if response.header("transfer-encoding") == Some("chunked") {
            read_chunks(input, &mut response.body)?;
        } else if let Some(length) = response.header("content-length") {
            let length = length.parse().map_err(|_| invalid(length))?;
            read_bytes(input, length, &mut response.body)?;
        } else {
            // A reset ends such a body too.
            let _ = input.read_to_end(&mut response.body);
        }
        Ok(response)
    }

    /// Whether the status is 2xx.
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// The value of the first header with this name, in any case.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.headers.iter().filter_map(|line| line.split_once(':'));
        headers.find(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
    }

    /// The body as text.
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.body)
    }

    /// The body as JSON, or `null` if it is not JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }
}

/// The status and the body.
impl fmt::Display for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.status, self.text().trim_end())
    }
}

impl fmt::Debug for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self} {:?}", self.headers)
    }
}

fn read_headers(input: &mut impl BufRead) -> io::Result<Vec<String>> {
    let lines = std::iter::repeat_with(|| read_line(input));
    lines.take_while(|line| !line.as_ref().is_ok_and(String::is_empty)).collect()
}

/// RFC 9112, section 7.1.
fn read_chunks(input: &mut impl BufRead, body: &mut Vec<u8>) -> io::Result<()> {
    loop {
        let line = read_line(input)?;
        let size = line.split(';').next().unwrap_or_default().trim();
        match u64::from_str_radix(size, 16).map_err(|_| invalid(&line))? {
            0 => return read_headers(input).map(drop),
            size => read_bytes(input, size, body)?,
        }
        read_line(input)?;
    }
}

fn read_bytes(input: &mut impl BufRead, length: u64, body: &mut Vec<u8>) -> io::Result<()> {
    let read = input.take(length).read_to_end(body)?;
    if read as u64 == length { Ok(()) } else { Err(incomplete()) }
}

fn read_line(input: &mut impl BufRead) -> io::Result<String> {
    let mut line = Vec::new();
    input.read_until(b'\n', &mut line)?;
    if !line.ends_with(b"\n") {
        return Err(incomplete());
    }
    Ok(String::from_utf8_lossy(&line).trim_end_matches(['\r', '\n']).to_owned())
}

fn incomplete() -> io::Error {
    io::Error::new(ErrorKind::UnexpectedEof, "the connection closed before the response ended")
}

fn invalid(text: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("not an HTTP response: {text:.80}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRAMED: [(&str, &str); 3] = [
        ("HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nabc", "200 abc"),
        ("HTTP/1.1 204 No Content\r\ndate: now\r\n\r\n", "204 "),
        (
            "HTTP/1.1 400 \r\ntransfer-encoding: chunked\r\n\r\n1;x\r\na\r\n2\r\nbc\r\n0\r\n\r\n",
            "400 abc",
        ),
    ];

    #[test]
    fn each_response_ends_where_its_framing_says() {
        let all = FRAMED.map(|(bytes, _)| bytes).concat() + "HTTP/1.0 200 OK\r\n\r\nthe rest";
        let mut input = all.as_bytes();
        for (_, expected) in FRAMED {
            assert_eq!(Response::read(&mut input).unwrap().to_string(), expected);
        }
        assert_eq!(Response::read(&mut input).unwrap().text(), "the rest");
    }

    #[test]
    fn truncated_and_foreign_responses_are_different_errors() {
        let kind = |text: &str| Response::read(&mut text.as_bytes()).unwrap_err().kind();
        for (bytes, _) in FRAMED {
            for end in 0..bytes.len() {
                assert_eq!(kind(&bytes[..end]), ErrorKind::UnexpectedEof, "{bytes:?} {end}");
            }
        }
        assert_eq!(kind("SSH-2.0 200\r\n\r\n"), ErrorKind::InvalidData);
    }
}
