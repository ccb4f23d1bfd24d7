//! Responses that are too large, too complex or endless.

use tokio::net::UdpSocket;

use super::*;

#[tokio::test]
async fn a_response_is_bounded_in_every_part() {
    let chunked = |chunks: String| {
        format!("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n{chunks}0\r\n\r\n")
    };
    let with_headers = |lines: String| format!("HTTP/1.1 200 OK\r\n{lines}\r\n");
    let block = format!("100000\r\n{}\r\n", "x".repeat(1 << 20));
    for (response, cause) in [
        (ok(&format!("[{}0]", r#"{"":0},"#.repeat(100_000))), "64 MiB of memory"),
        (ok(&"<a>".repeat(600_000)), "64 MiB of memory"),
        (chunked(block.repeat(5)), "larger than 4 MiB"),
        (with_headers(format!("a: {}\r\n", "x".repeat(1 << 20))), "too large"),
        (with_headers("a: b\r\n".repeat(1000)), "too large"),
        (with_headers("content-length: 1099511627776\r\n".into()), "reading a body"),
    ] {
        let server = Server::start(1, None, move |_| response.clone()).await;
        let error = fetch(&direct(&[]), &server).await.unwrap_err();
        assert!(error.message.contains(cause), "{cause}: {error}");
    }
    let server = Server::start(1, None, move |_| chunked("1\r\nx\r\n".repeat(1000))).await;
    assert_eq!(fetch(&direct(&[]), &server).await.unwrap().body().len(), 1000);
}

#[tokio::test]
async fn the_pages_of_one_request_share_its_memory() {
    let page = ok(&format!("[{}0]", r#"{"":0},"#.repeat(30_000)));
    let server = Server::start(1, None, move |_| page.clone()).await;
    let node = direct(&[]);
    let request = node.for_namespace("").unwrap();
    for _ in 0..2 {
        fetch(&*request, &server).await.unwrap();
    }
    assert!(fetch(&*request, &server).await.unwrap_err().message.contains("64 MiB of memory"));
    for _ in 0..3 {
        fetch(&node, &server).await.unwrap();
    }
}

#[tokio::test]
async fn a_redirect_cannot_put_the_token_into_an_error() {
    let server = Server::start(1, None, |_| redirect("http://secret.test/")).await;
    let mut node = direct(&[]);
    node.resolver = |_, _| Ok(Vec::new());
    let error = fetch(&node, &server).await.unwrap_err();
    assert_eq!(error.message, "connection to [redacted] failed: the name has no address");
}

#[tokio::test]
async fn a_dns_response_is_bounded() {
    let record = b"\xc0\x0c\x00\x10\x00\x01\x00\x00\x00\x00\x00\x02\x01x";
    assert_eq!(lookup_txt(200, record.repeat(200)).await.unwrap().len(), 200);
    let error = lookup_txt(4000, record.repeat(4000)).await.unwrap_err();
    assert!(error.message.contains("more than 256 records"), "{error}");
    // The name of the first record, at offset 24, points to itself.
    let error = lookup_txt(1, [b"\xc0\x18", &record[2..]].concat()).await.unwrap_err();
    assert!(error.message.contains("lookup of a.test failed"), "{error}");
}

async fn fetch(network: &dyn Network, server: &Server) -> Result<Response<Bytes>, EngineError> {
    get(network, &server.url("http", "/"), &TlsOptions::default()).await
}

/// Asks a name server that sends the client to TCP, and announces `count` answers there.
async fn lookup_txt(count: u16, answers: Vec<u8>) -> Result<Vec<String>, EngineError> {
    let (tcp, udp) = loop {
        let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
        if let Ok(udp) = UdpSocket::bind(tcp.local_addr().unwrap()).await {
            break (tcp, udp);
        }
    };
    let (address, mut server) = (tcp.local_addr().unwrap(), JoinSet::new());
    server.spawn(async move {
        while let Ok((_, client)) = udp.recv_from(&mut [0; 512]).await {
            udp.send_to(b"?", client).await.unwrap();
            let (mut stream, _) = tcp.accept().await.unwrap();
            let mut message = vec![0; stream.read_u16().await.unwrap().into()];
            stream.read_exact(&mut message).await.unwrap();
            message[2] |= 0x80;
            message[6..8].copy_from_slice(&count.to_be_bytes());
            message.extend(&answers);
            stream.write_u16(message.len() as u16).await.unwrap();
            stream.write_all(&message).await.unwrap();
        }
    });
    direct(&[]).lookup_txt("a.test", Some(address)).await
}
