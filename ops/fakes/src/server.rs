//! A minimal HTTP/1.1 server around a fake's state.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};

use percent_encoding::percent_decode_str;
use serde_json::Value;

/// A server that runs until the process exits.
pub struct Fake<S> {
    /// The base URL.
    pub url: String,
    state: Arc<Mutex<S>>,
}

/// A request to a [`Fake`].
pub struct Request {
    /// The method.
    pub method: String,
    /// The decoded path, without its leading slash.
    pub path: String,
    /// The body, or `null` if it is not JSON.
    pub json: Value,
    fields: BTreeMap<String, String>,
}

impl<S: Send + 'static> Fake<S> {
    /// Serves a free loopback port. `respond` returns a status and JSON; a string is sent as it is.
    pub fn start(state: S, respond: fn(&mut S, &Request) -> (u16, Value)) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free");
        let url = format!("http://{}", listener.local_addr().expect("a bound address"));
        let fake = Self { url, state: Arc::new(Mutex::new(state)) };
        let state = fake.state.clone();
        spawn(move || {
            for stream in listener.incoming().flatten() {
                let state = state.clone();
                spawn(move || serve(&stream, |request| respond(&mut lock(&state), request)));
            }
        });
        fake
    }

    /// The state, to arrange or inspect.
    pub fn state(&self) -> MutexGuard<'_, S> {
        lock(&self.state)
    }
}

impl Request {
    /// A query parameter, form field or lower-case header; empty if there is none.
    pub fn get(&self, name: &str) -> &str {
        self.fields.get(name).map_or("", String::as_str)
    }

    fn read(reader: &mut BufReader<&TcpStream>) -> Option<Self> {
        let mut lines = reader.lines().map_while(Result::ok).take_while(|line| !line.is_empty());
        let start = lines.next()?;
        let header =
            |line: String| line.split_once(": ").map(|(k, v)| (k.to_lowercase(), v.into()));
        let mut fields: BTreeMap<String, String> = lines.filter_map(header).collect();
        let length = fields.get("content-length").and_then(|length| length.parse().ok());
        let mut body = String::new();
        reader.take(length.unwrap_or(0)).read_to_string(&mut body).ok()?;
        let (method, target) = start.rsplit_once(' ')?.0.split_once(" /")?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let path = percent_decode_str(path).decode_utf8_lossy().into_owned();
        for form in [query, &body].into_iter().filter(|form| form.contains('=')) {
            fields.extend(form_urlencoded::parse(form.as_bytes()).into_owned());
        }
        let json = body.parse().unwrap_or_default();
        Some(Self { method: method.into(), path, json, fields })
    }
}

fn serve(mut stream: &TcpStream, respond: impl Fn(&Request) -> (u16, Value)) {
    let mut reader = BufReader::new(stream);
    while let Some(request) = Request::read(&mut reader) {
        let (status, kind, body) = match respond(&request) {
            (status, Value::String(text)) => (status, "text/xml", text),
            (status, Value::Null) => (status, "text/plain", String::new()),
            (status, json) => (status, "application/json", json.to_string()),
        };
        let headers = format!("content-type: {kind}\r\ncontent-length: {}", body.len());
        let _ =
            stream.write_all(format!("HTTP/1.1 {status} \r\n{headers}\r\n\r\n{body}").as_bytes());
    }
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn lock<S>(state: &Mutex<S>) -> MutexGuard<'_, S> {
    state.lock().expect("the fake has not panicked")
}

fn spawn(work: impl FnOnce() + Send + 'static) {
    std::thread::Builder::new().spawn(work).expect("a thread starts");
}
