//! The socket and syslog sinks.

use std::io::{BufRead as _, BufReader, Read as _};
use std::net::{TcpListener, UdpSocket};
use std::os::unix::net::{UnixDatagram, UnixListener};

use super::*;

fn socket_config(kind: &str, address: &str) -> DeviceConfig {
    let options = json!({"socket_type": kind, "address": address, "write_timeout": "200ms"});
    config(json!({"type": "socket", "options": options}))
}

/// The next `count` lines.
fn lines(stream: impl std::io::Read, count: usize) -> String {
    let mut reader = BufReader::new(stream);
    let mut text = String::new();
    for _ in 0..count {
        reader.read_line(&mut text).expect("the sender is alive");
    }
    text
}

#[tokio::test]
async fn lines_arrive_over_tcp_and_again_after_the_receiver_was_restarted() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let audit = audit_of(&socket_config("tcp", &address)).await;
    audit.request(&record("1")).await.unwrap();
    let (stream, _) = listener.accept().unwrap();
    let first = lines(&stream, 2);
    assert_eq!(ids(&first), ["1"]);
    drop((stream, listener));
    // Even the first write after the connection closes must fail.
    pause(Duration::from_millis(50)).await;
    assert!(audit.request(&record("2")).await.is_err());
    let listener = TcpListener::bind(&address).unwrap();
    until_accepted(&audit, "3").await;
    let (stream, _) = listener.accept().unwrap();
    let second = lines(&stream, 2);
    assert_eq!(ids(&second), ["3"]);
    let expectation = Expectation { from_start: true, ..Expectation::default() };
    let report = crate::verify(&mut [first, second].concat().as_bytes(), expectation);
    assert_eq!(report.unwrap().fault, None);
}

#[tokio::test]
async fn a_stalled_receiver_times_out_and_the_torn_line_is_reported() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let audit = audit_of(&socket_config("tcp", &address)).await;
    let mut log = String::new();
    // The socket buffers may fill up exactly at the end of a line, so retry until one is torn.
    for _ in 0..3 {
        write_until_blocked(&audit).await;
        listener.accept().unwrap().0.read_to_string(&mut log).unwrap();
        until_accepted(&audit, "2").await;
        if !log.ends_with('\n') {
            break;
        }
    }
    log += &lines(listener.accept().unwrap().0, 3);
    let expectation = Expectation { from_start: true, ..Expectation::default() };
    let report = crate::verify(&mut log.as_bytes(), expectation).unwrap();
    assert_eq!((report.fault, report.torn), (None, 1));
}

async fn write_until_blocked(audit: &Audit) {
    let clock = system::ports().clock;
    let body = format!("{{\"a\":[{}1]}}", "1,".repeat(15_000)).into_bytes();
    let request = RequestPart { body: &body, ..record("1").request };
    let big = Record { request, ..record("1") };
    for _ in 0..100 {
        let before = clock.monotonic();
        let outcome = audit.request(&big).await;
        assert!(clock.monotonic() - before < Duration::from_secs(4));
        if outcome.is_err() {
            break;
        }
    }
    assert!(audit.blocked_for().is_some());
}

#[tokio::test]
async fn lines_arrive_over_a_unix_socket() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("socket");
    let audit = audit_of(&socket_config("unix", path.to_str().unwrap())).await;
    assert!(audit.request(&record("1")).await.is_err(), "there is no listener");
    let listener = UnixListener::bind(&path).unwrap();
    until_accepted(&audit, "2").await;
    let (stream, _) = listener.accept().unwrap();
    assert_eq!(ids(&lines(&stream, 2)), ["2"]);
    drop(stream);
    audit.request(&record("3")).await.unwrap();
    let (stream, _) = listener.accept().unwrap();
    assert_eq!(ids(&lines(&stream, 1)), ["3"]);
}

#[tokio::test]
async fn lines_arrive_in_datagrams() {
    let receiver = UdpSocket::bind("127.0.0.1:0").unwrap();
    receiver.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    let audit = audit_of(&socket_config("udp", &receiver.local_addr().unwrap().to_string())).await;
    audit.request(&record("1")).await.unwrap();
    let mut text = String::new();
    for _ in 0..2 {
        let mut bytes = [0; 65_536];
        let count = receiver.recv(&mut bytes).unwrap();
        text.push_str(std::str::from_utf8(&bytes[..count]).unwrap());
    }
    assert_eq!(ids(&text), ["1"]);
    // A line that exceeds a datagram has a single hash for its body.
    let body = format!("{{\"a\":[{}1]}}", "1,".repeat(10_000)).into_bytes();
    let request = RequestPart { body: &body, ..record("2").request };
    audit.request(&Record { request, ..record("2") }).await.unwrap();
    let mut bytes = [0; 65_536];
    let count = receiver.recv(&mut bytes).unwrap();
    let line: Value = serde_json::from_slice(&bytes[..count]).unwrap();
    assert_eq!(line["request"]["data_form"], "too long for one line");
}

#[tokio::test]
async fn a_refused_datagram_blocks_the_request() {
    let receiver = UdpSocket::bind("127.0.0.1:0").unwrap();
    let audit = audit_of(&socket_config("udp", &receiver.local_addr().unwrap().to_string())).await;
    audit.request(&record("1")).await.unwrap();
    // Connected to itself, the socket keeps its port but rejects other senders.
    receiver.connect(receiver.local_addr().unwrap()).unwrap();
    for _ in 0..3 {
        assert!(audit.request(&record("2")).await.is_err());
    }
}

#[tokio::test]
async fn syslog_receives_the_local_format_across_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    let receiver = UnixDatagram::bind(&path).unwrap();
    let options = json!({"socket": path, "facility": "LOCAL3", "tag": "vault-1"});
    let audit = audit_of(&config(json!({"type": "syslog", "options": options}))).await;
    audit.request(&record("1")).await.unwrap();
    let message = |receiver: &UnixDatagram| {
        receiver.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        let mut bytes = [0; 65_536];
        let count = receiver.recv(&mut bytes).unwrap();
        String::from_utf8(bytes[..count].to_vec()).unwrap()
    };
    let mut lines = String::new();
    for _ in 0..2 {
        let message = message(&receiver);
        assert!(message.starts_with("<158>") && message.ends_with('}'), "{message}");
        let sender = format!(" vault-1[{}]: {{", std::process::id());
        assert!(message["<158>Jan  1 00:00:00".len()..].starts_with(&sender), "{message}");
        lines = [lines.as_str(), message.as_str(), "\n"].concat();
    }
    let expectation =
        Expectation { prefix: crate::Prefix::Any, from_start: true, ..Expectation::default() };
    let report = crate::verify(&mut lines.as_bytes(), expectation).unwrap();
    assert_eq!((report.fault, report.lines), (None, 2));
    drop(receiver);
    std::fs::remove_file(&path).unwrap();
    let receiver = UnixDatagram::bind(&path).unwrap();
    audit.request(&record("2")).await.unwrap();
    assert!(message(&receiver).contains("\"id\":\"2\""));
}

#[tokio::test]
async fn closing_ends_the_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let audit = audit_of(&socket_config("tcp", &address)).await;
    audit.request(&record("1")).await.unwrap();
    let (mut stream, _) = listener.accept().unwrap();
    drop(audit);
    let text = tokio::task::spawn_blocking(move || {
        let mut text = String::new();
        stream.read_to_string(&mut text).map(|_| text)
    });
    assert_eq!(ids(&text.await.unwrap().unwrap()), ["1"], "the last reference ends the writer");
}

#[tokio::test]
#[ignore = "needs rsyslogd"]
async fn rsyslog_with_default_limits_stores_whole_records_under_the_tag() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name| directory.path().join(name).display().to_string();
    let port = conclave_testkit::free_port();
    // The TCP input exists only so that the test kit can detect that rsyslog has started.
    let rules = format!(
        "module(load=\"imuxsock\" SysSock.Use=\"off\")\n\
         input(type=\"imuxsock\" Socket=\"{}\")\n\
         module(load=\"imtcp\")\n\
         input(type=\"imtcp\" address=\"127.0.0.1\" port=\"{port}\")\n\
         if $programname == \"conclave\" then action(type=\"omfile\" file=\"{}\")\n",
        path("socket"),
        path("audit.log"),
    );
    std::fs::write(path("rsyslog.conf"), rules).unwrap();
    let mut command = std::process::Command::new(conclave_testkit::program("rsyslogd"));
    command.args(["-n", "-f", &path("rsyslog.conf"), "-i", &path("pid")]);
    let _rsyslog = conclave_testkit::Service::start(&mut command, port, path("out").as_ref());
    conclave_testkit::wait_for("the socket", || std::fs::metadata(path("socket")).ok());

    let device = json!({"type": "syslog", "options": {"socket": path("socket")}});
    let audit = audit_of(&config(device)).await;
    let long_path = "\"".repeat(4096);
    for (fields, path) in [(3, "a"), (60, "a"), (200, "a"), (1, long_path.as_str())] {
        let body: Value = (0..fields).map(|number| (format!("field{number}"), "x")).collect();
        let body = body.to_string().into_bytes();
        let request = RequestPart { body: &body, path, ..record("1").request };
        audit.request(&Record { request, ..record("1") }).await.unwrap();
    }
    let log = conclave_testkit::wait_for("five lines", || {
        let log = std::fs::read_to_string(path("audit.log")).ok()?;
        (log.matches('\n').count() >= 5).then_some(log)
    });
    let prefix = crate::Prefix::Any;
    let expectation = Expectation { prefix, from_start: true, ..Expectation::default() };
    let report = crate::verify(&mut log.as_bytes(), expectation).unwrap();
    assert_eq!((report.fault, report.lines, report.torn), (None, 5, 0), "{log}");
}
