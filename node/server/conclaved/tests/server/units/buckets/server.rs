//! A storage server that injects faults, and the clock that it controls.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use conclave_buckets::internal::{REQUEST_TIME_MAX, SILENCE_MAX};
use conclave_ports::Clock;
use futures::future::BoxFuture;
use md5::{Digest, Md5};
use tokio::sync::watch;

#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    LoseRequest,
    LoseResponse,
    /// An error response whose message quotes the request's credentials.
    Error(u16, &'static str),
    /// Status 200 with a body that is made from the request's number.
    Body(fn(usize) -> String),
    Slow,
    Silent,
    Trickle,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) objects: BTreeMap<String, Vec<u8>>,
    /// Each request's method, path, and checksum or range.
    pub(super) requests: Vec<String>,
    pub(super) authorization: String,
    /// The numbers of the requests that fail, and how.
    pub(super) fault: Option<(std::ops::Range<usize>, Fault)>,
    parts: BTreeMap<String, Vec<u8>>,
}

/// Serves the bucket `b` in the dialects of S3, which Google shares, and of Azure.
pub(super) struct Server {
    pub(super) url: String,
    pub(super) state: Mutex<State>,
    now: watch::Sender<Duration>,
}

impl Server {
    pub(super) fn start() -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let server = Arc::new(Self { url, state: Mutex::default(), now: watch::Sender::default() });
        let shared = server.clone();
        let serve = move || listener.incoming().flatten().for_each(|tcp| drop(shared.serve(&tcp)));
        std::thread::Builder::new().spawn(serve).unwrap();
        server
    }

    fn serve(&self, mut tcp: &TcpStream) -> io::Result<()> {
        let request = Request::read(tcp)?;
        let mut state = self.state.lock().unwrap();
        let number = state.requests.len();
        let checksum = request.header("content-md5");
        state.requests.push(format!(
            "{} {} {checksum}{}",
            request.method,
            request.path,
            request.header("range")
        ));
        state.authorization = request.header("authorization").to_owned();
        let fault = state.fault.clone().filter(|(numbers, _)| numbers.contains(&number));
        let (status, body) = match fault.map(|(_, fault)| fault) {
            None => state.execute(&request),
            Some(Fault::LoseRequest) => return Ok(()),
            Some(Fault::LoseResponse) => {
                state.execute(&request);
                return Ok(());
            }
            Some(Fault::Error(status, code)) => error(status, code, &state.authorization),
            Some(Fault::Body(body)) => (200, body(number)),
            Some(Fault::Slow) => {
                self.now.send_modify(|now| *now += SILENCE_MAX / 2);
                state.execute(&request)
            }
            Some(Fault::Silent) => return self.stall(tcp, SILENCE_MAX, b""),
            Some(Fault::Trickle) => {
                tcp.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
                return self.stall(tcp, REQUEST_TIME_MAX, b" ");
            }
        };
        let head = format!("HTTP/1.1 {status} X\r\netag: \"e\"\r\ncontent-length: {}", body.len());
        tcp.write_all(format!("{head}\r\n\r\n{body}").as_bytes())
    }

    /// Advances the clock until the client disconnects.
    fn stall(&self, mut tcp: &TcpStream, step: Duration, filler: &[u8]) -> io::Result<()> {
        let mut wait = Duration::from_millis(5);
        loop {
            wait *= 4;
            tcp.set_read_timeout(Some(wait))?;
            tcp.write_all(filler)?;
            self.now.send_modify(|now| *now += step);
            if !tcp.read(&mut [0]).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
                return Ok(());
            }
        }
    }
}

/// Delays between attempts take no time. Longer timers wait for the server to advance the clock.
impl Clock for Server {
    fn wall_ms(&self) -> u64 {
        0
    }

    fn monotonic(&self) -> Duration {
        *self.now.borrow()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        let (end, mut now) = (self.monotonic() + duration, self.now.subscribe());
        Box::pin(async move {
            now.wait_for(|now| duration.as_secs() < 15 || *now >= end).await.unwrap();
        })
    }
}

impl State {
    fn execute(&mut self, request: &Request) -> (u16, String) {
        let Request { method, path, query, body, .. } = request;
        let key = path.trim_start_matches("/b/").to_owned();
        let checksum = BASE64_STANDARD.encode(Md5::digest(body));
        if method == "PUT" && request.header("content-md5") != checksum {
            return error(400, "InvalidRequest", "Object Lock requires a checksum");
        }
        let joins = query.contains_key("uploadId") || query.contains_key("comp");
        match (method.as_str(), query.get("partNumber").or(query.get("blockid"))) {
            ("GET", _) if query.is_empty() => {
                let (first, last) =
                    request.header("range")["bytes=".len()..].split_once('-').unwrap();
                let range = first.parse::<usize>().unwrap()..=last.parse().unwrap();
                return (206, String::from_utf8(self.objects[&key][range].to_vec()).unwrap());
            }
            ("GET", _) => return (200, self.list(&query["prefix"])),
            ("DELETE", _) if joins => self.parts.clear(),
            ("DELETE", _) if self.objects.remove(&key).is_none() => {
                return error(404, "NoSuchKey", "");
            }
            ("PUT", Some(part)) => drop(self.parts.insert(part.clone(), body.clone())),
            ("PUT", _) if joins && self.parts.is_empty() => {
                return error(400, "InvalidBlockList", "");
            }
            _ if joins && self.parts.is_empty() => return error(404, "NoSuchUpload", ""),
            _ if joins => {
                let (parts, list) =
                    (std::mem::take(&mut self.parts), String::from_utf8_lossy(body));
                let listed = list.split(['<', '>']).filter_map(|text| parts.get(text));
                self.objects.insert(key, listed.flatten().copied().collect());
            }
            ("PUT", None) => drop(self.objects.insert(key, body.clone())),
            _ => {}
        }
        (200, "<Result><UploadId>u</UploadId><ETag>e</ETag></Result>".to_owned())
    }

    fn list(&self, prefix: &str) -> String {
        let object = self.objects.iter().find(|(key, _)| key.starts_with(prefix));
        object.map_or("<Result><Blobs/></Result>".into(), |(key, data)| page(key, data.len(), ""))
    }
}

/// A listing of one object, in both dialects.
pub(super) fn page(key: &str, size: usize, next: &str) -> String {
    format!(
        "<Result><Contents><Key>{key}</Key><Size>{size}</Size>\
         <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>\
         <NextContinuationToken>{next}</NextContinuationToken>\
         <Blobs><Blob><Name>{key}</Name><Properties><Content-Length>{size}</Content-Length>\
         <Last-Modified>Thu, 01 Jan 2026 00:00:00 GMT</Last-Modified>\
         <Content-Type>a/b</Content-Type></Properties></Blob></Blobs>\
         <NextMarker>{next}</NextMarker></Result>"
    )
}

fn error(status: u16, code: &str, message: &str) -> (u16, String) {
    (status, format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>"))
}

struct Request {
    method: String,
    path: String,
    query: BTreeMap<String, String>,
    head: String,
    body: Vec<u8>,
}

impl Request {
    fn read(tcp: &TcpStream) -> io::Result<Self> {
        let (mut reader, mut head) = (BufReader::new(tcp), String::new());
        while reader.read_line(&mut head)? > 2 {}
        let mut words = head.split(' ');
        let (method, target) = words.next().zip(words.next()).ok_or(io::ErrorKind::InvalidData)?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut request = Self {
            method: method.to_owned(),
            path: percent_encoding::percent_decode_str(path).decode_utf8_lossy().into_owned(),
            query: form_urlencoded::parse(query.as_bytes()).into_owned().collect(),
            head,
            body: Vec::new(),
        };
        let length = request.header("content-length").parse().unwrap_or(0);
        reader.take(length).read_to_end(&mut request.body)?;
        Ok(request)
    }

    fn header(&self, name: &str) -> &str {
        let mut lines = self.head.lines();
        lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap_or_default()
    }
}
