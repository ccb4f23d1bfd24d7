//! The servers, keys and certificates that samples refer to.
//!
//! | variable | value |
//! |---|---|
//! | `$url` | a loopback server that returns 404 |
//! | `$certificate`, `$private_key`, `$public_key` | a self-signed CA with an EC key, in PEM |
//! | `$rsa_certificate` | one with an RSA key |
//! | `$google_credentials` | a service account's key file, whose token endpoint is `$url` |
//! | `$ldap_url`, `$postgres_url` | real servers, started only for the areas that use them |

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Command;
use std::sync::mpsc::{Receiver, Sender, channel};

use conclave_testkit::{Postgres, Slapd, program, run};
use serde_json::json;
use tempfile::TempDir;

use super::area::Area;

pub(super) struct Fixtures {
    pub(super) variables: Vec<(&'static str, String)>,
    url: String,
    request_lines: Receiver<String>,
    _servers: (Option<Slapd>, Option<Postgres>),
    _directory: TempDir,
}

impl Fixtures {
    pub(super) fn start(areas: &[Area]) -> anyhow::Result<Self> {
        let directory = tempfile::tempdir()?;
        let openssl = |arguments: &str| {
            let mut command = Command::new(program("openssl"));
            run(command.current_dir(&directory).args(arguments.split(' '))) + "\n"
        };
        let (url, request_lines) = serve_not_found()?;
        openssl("genpkey -algorithm RSA -out rsa.pem");
        let google = json!({
            "type": "service_account", "project_id": "project", "client_id": "1", "private_key_id": "1",
            "client_email": "admin@project.iam.gserviceaccount.com", "token_uri": url,
            "private_key": openssl("pkey -in rsa.pem"),
        });
        openssl("genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out key.pem");
        let mut variables = vec![
            ("url", url.clone()),
            ("certificate", openssl("req -x509 -key key.pem -subj /CN=sample")),
            ("rsa_certificate", openssl("req -x509 -key rsa.pem -subj /CN=sample")),
            ("private_key", openssl("pkey -in key.pem")),
            ("public_key", openssl("pkey -in key.pem -pubout")),
            ("google_credentials", google.to_string()),
        ];
        let uses = |variable| areas.iter().any(|area| area.text.contains(variable));
        let slapd = uses("$ldap_url").then(|| Slapd::start(directory.path()));
        let postgres = uses("$postgres_url").then(Postgres::start);
        variables.extend(slapd.iter().map(|slapd| ("ldap_url", slapd.url.clone())));
        if let Some(postgres) = &postgres {
            postgres.query("CREATE ROLE sample LOGIN").map_err(anyhow::Error::msg)?;
            variables.push(("postgres_url", postgres.connection_url()));
        }
        Ok(Self {
            variables,
            url,
            request_lines,
            _servers: (slapd, postgres),
            _directory: directory,
        })
    }

    /// Keeps the servers on loopback: metadata services are off, and `$url` is their proxy.
    pub(super) fn environment(&self) -> [(&str, &str); 4] {
        [
            ("AWS_EC2_METADATA_DISABLED", "true"),
            ("GCE_METADATA_HOST", self.url.trim_start_matches("http://")),
            ("HTTP_PROXY", &self.url),
            ("HTTPS_PROXY", &self.url),
        ]
    }

    /// The requests for other hosts that the proxy has refused. No case should cause one.
    pub(super) fn outside_requests(&self) -> impl Iterator<Item = String> {
        let lines = self.request_lines.try_iter();
        let outside = lines.filter(|line| !line.contains(" /") && !line.contains("127.0.0.1"));
        outside.map(|line| format!("a server tried to reach another host: {line}"))
    }
}

/// Returns the server's URL, and the first line of each request.
#[expect(clippy::disallowed_methods, reason = "the server lives as long as the test")]
fn serve_not_found() -> anyhow::Result<(String, Receiver<String>)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = format!("http://{}", listener.local_addr()?);
    let (sender, receiver) = channel();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let sender = sender.clone();
            std::thread::spawn(move || respond_not_found(&stream, &sender));
        }
    });
    Ok((url, receiver))
}

fn respond_not_found(mut stream: &TcpStream, request_lines: &Sender<String>) -> io::Result<u64> {
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    let _ = head.into_iter().next().map(|line| request_lines.send(line));
    stream.write_all(b"HTTP/1.1 404 Not Found\r\nconnection: close\r\n\r\n")?;
    stream.shutdown(Shutdown::Write)?;
    // Closing with an unread body would reset the connection, and the client could lose the response.
    io::copy(&mut stream, &mut io::sink())
}
