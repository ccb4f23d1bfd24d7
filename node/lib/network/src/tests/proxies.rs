//! Proxy variables and proxies. The expected selections are those of Go's `httpproxy`.

use std::process::Command;

use conclave_egress::Proxy;
use conclave_testkit::{Service, free_port, program};

use super::*;

#[test]
fn no_proxy_is_read_as_go_reads_it() {
    let cases: [(&str, &[&str], &[&str]); 11] = [
        ("", &["localhost", "127.8.0.1", "::1", "::ffff:127.0.0.1"], &["corp.test", "a.test."]),
        ("*.corp.test", &["a.corp.test", "A.b.Corp.test"], &["corp.test", "xcorp.test"]),
        (".corp.test", &["a.corp.test"], &["corp.test"]),
        ("other, CORP.test ,", &["corp.test", "a.corp.test"], &["xcorp.test", "corp.test.x"]),
        ("corp.test:8200,*.b.test:8200", &["corp.test", "a.corp.test", "a.b.test"], &["b.test"]),
        ("corp.test:443,10.0.0.1:443,:8200", &[], &["corp.test", "10.0.0.1"]),
        (
            "10.0.0.1:8200,[fd00::1]:8200,FD00::2",
            &["10.0.0.1", "fd00::1", "fd00:0::2"],
            &["fd00::3"],
        ),
        (
            "10.1.2.3/8,fd00::/8",
            &["10.9.0.1", "::ffff:10.0.0.1", "fd12::1"],
            &["11.0.0.1", "a.test"],
        ),
        ("0.1,.2,10.*", &[], &["10.0.0.1", "10.0.0.2"]),
        ("a.test,*", &["b.test", "10.0.0.1"], &[]),
        ("*corp.test", &[], &["corp.test", "a.corp.test"]),
    ];
    for (no_proxy, direct, proxied) in cases {
        let rules = rules(&[("HTTPS_PROXY", "proxy"), ("no_proxy", no_proxy)]);
        for host in direct.iter().chain(proxied) {
            let is_proxied = rules.select(true, host, 8200).unwrap().is_some();
            assert_eq!(is_proxied, proxied.contains(host), "{host} with NO_PROXY={no_proxy}");
        }
    }
}

#[test]
fn each_scheme_has_its_variable_in_either_case() {
    let hosts = |variables: &[(&str, &str)]| {
        let rules = rules(variables);
        let proxy = |is_https| rules.select(is_https, "a.test", 1).unwrap().map_or("", Proxy::host);
        format!("{}|{}", proxy(false), proxy(true))
    };
    assert_eq!(hosts(&[("HTTP_PROXY", "a"), ("http_proxy", "b")]), "a|");
    assert_eq!(hosts(&[("HTTPS_PROXY", ""), ("https_proxy", "b")]), "|b");
    assert_eq!(hosts(&[("all_proxy", "a"), ("HTTPS_PROXY", "b")]), "a|b");
    assert_eq!(hosts(&[("HTTP_PROXY", "a"), ("REQUEST_METHOD", "GET")]), "|");
    assert!(rules(&[("HTTP_PROXY", "ftp://a")]).select(false, "a.test", 1).is_err());
}

#[test]
fn proxy_urls_are_parsed() {
    for (url, expected) in [
        ("proxy:3128", r#"Proxy(Http, "proxy", 3128)"#),
        (" HTTPS://u:secret@proxy/\r", r#"Proxy(Https, "proxy", 443)"#),
        ("socks5h://[fd00::1]", r#"Proxy(Socks, "fd00::1", 1080)"#),
    ] {
        assert_eq!(format!("{:?}", url.parse::<Proxy>().unwrap()), expected);
    }
    let proxy: Proxy = "http://corp%5Cada:p@ss%2F:@proxy".parse().unwrap();
    assert_eq!(proxy.authorization().unwrap(), "Basic Y29ycFxhZGE6cEBzcy86");
    for url in ["http://", "http://:1", "proxy:99999", "a b", "socks4://proxy"] {
        assert!(url.parse::<Proxy>().is_err(), "{url}");
    }
}

#[tokio::test]
#[ignore = "needs tinyproxy"]
async fn tinyproxy_tunnels_with_a_login() {
    let (directory, port) = (tempfile::tempdir().unwrap(), free_port());
    let own = Identity::new("idp.test", IsCa::NoCa, 4000);
    let origin = Server::start(1, Some(own.acceptor(None)), |_| ok("hello")).await;
    let settings = format!("Port {port}\nListen 127.0.0.1\nTimeout 60\nBasicAuth ada pw\n");
    std::fs::write(directory.path().join("settings"), settings).unwrap();
    let mut command = Command::new(program("tinyproxy"));
    command.current_dir(&directory).args(["-d", "-c", "settings"]);
    let _proxy = Service::start(&mut command, port, &directory.path().join("log"));

    let (node, url) = (direct(&[]), origin.url("https", "/").parse().unwrap());
    for (login, works) in [("ada:pw", true), ("ada:wrong", false)] {
        let proxy: Proxy = format!("{login}@127.0.0.1:{port}").parse().unwrap();
        let stream = node.dial(&[(Ipv4Addr::LOCALHOST, port).into()]).await.unwrap();
        let tls = trusting(&own.certificate, "idp.test");
        let response = node.send(stream, &url, Some(&proxy), Request::default(), &tls).await;
        assert_eq!(response.is_ok_and(|response| response.body() == "hello"), works, "{login}");
    }
}

#[tokio::test]
async fn a_socks_proxy_gets_the_login_and_the_unresolved_name() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("socks5://ada:pw@{}", listener.local_addr().unwrap());
    let proxy = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        let script: [(&[u8], &[u8]); 3] = [
            (b"\x05\x02\x00\x02", b"\x05\x02"),
            (b"\x01\x03ada\x02pw", b"\x01\x00"),
            (b"\x05\x01\x00\x03\x06a.test\x00\x50", b"\x05\x00\x00\x01\x7f\x00\x00\x01\x00\x01"),
        ];
        for (expected, reply) in script {
            let mut request = vec![0; expected.len()];
            stream.read_exact(&mut request).await.unwrap();
            assert_eq!(request, expected);
            stream.write_all(reply).await.unwrap();
        }
        let head = read_head(&mut stream, &Mutex::default()).await;
        assert!(head.starts_with("GET /keys ") && !head.contains("proxy-"), "{head}");
        stream.write_all(ok("hello").as_bytes()).await.unwrap();
    };
    let proxies = rules(&[("HTTP_PROXY", &url)]);
    let mut node = Outbound::with_proxies(ports(false), AddressRule::default(), proxies);
    node.resolver = |_, _| Err(std::io::ErrorKind::NotFound.into());
    let plain = TlsOptions::default();
    let (response, ()) = tokio::join!(get(&node, "http://a.test/keys", &plain), proxy);
    assert_eq!(response.unwrap().body(), "hello");
}
