//! Backups in Moto's S3, behind a gateway that refuses, alters or delays requests.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use conclave_testkit::{Moto, wait_until};
use serde_json::{Value, json};

use super::{RUN, STATUS, refused};
use crate::cluster::deployment::Deployment;
use crate::doctor::{Case, Doctor, Fixture, Problem, check, run_remedy};

struct Site {
    nodes: Deployment,
    moto: Moto,
    endpoint: String,
    fault: Arc<Mutex<Fault>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    None,
    /// As without `s3:GetObject`.
    DenyReads,
    /// As without `kms:Decrypt`.
    DenyParts,
    /// A download returns zeros.
    Corrupt,
    Hang,
}

impl Fixture for Site {
    fn doctor(&self) -> Doctor {
        Doctor::new(&self.nodes.api(1))
    }
}

#[test]
#[ignore = "needs moto"]
fn each_fault_of_a_bucket_is_listed_until_it_is_repaired() {
    let cases = [
        Case { id: "backup_multipart_failing", cause: deny_parts, repair },
        Case { id: "backup_unverified", cause: deny_reads, repair },
        Case { id: "backup_unverified", cause: deny_reads, repair: prove_download },
        Case { id: "backup_failing", cause: corrupt, repair },
        Case { id: "backup_overdue", cause: hang, repair },
    ];
    check(&mut Site::new(), &cases);
}

fn deny_parts(site: &mut Site) {
    site.set(Fault::DenyParts);
    site.start("1h");
    let status = site.nodes.wait(1, STATUS, |status| status["last_verified"] != "");
    assert_eq!((&status["consecutive_errors"], &status["off_machine"]), (&json!(0), &json!(false)));
    assert_eq!(site.s3("list_multipart_uploads", json!({}))["Uploads"], Value::Null);
    assert_eq!(site.objects().len(), 1);
}

fn deny_reads(site: &mut Site) {
    site.set(Fault::DenyReads);
    let ran = site.nodes.api(1).post(RUN, json!({}));
    assert_eq!(ran["data"]["verified"], false);
}

fn prove_download(site: &mut Site, _: &Problem) {
    let file = site.nodes.path("download");
    site.s3("download_file", json!({"Key": site.objects().last(), "Filename": file}));
    let prove = format!("conclave operator snapshot prove -force '{}'", file.display());
    assert_eq!(site.doctor().output(&prove).0, 0);
}

fn corrupt(site: &mut Site) {
    let before = site.objects();
    site.set(Fault::Corrupt);
    refused(
        &site.doctor(),
        &format!("conclave write -force {RUN}"),
        "differs from what was stored",
    );
    assert_eq!(site.objects(), before);
}

fn hang(site: &mut Site) {
    site.nodes.kill(1);
    site.set(Fault::Hang);
    site.start("1s");
}

fn repair(site: &mut Site, problem: &Problem) {
    site.set(Fault::None);
    run_remedy(site, problem);
}

impl Site {
    fn new() -> Self {
        let nodes = Deployment::new(&[], "");
        let moto = Moto::start(&nodes.path(""));
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let fault = Arc::new(Mutex::new(Fault::None));
        let (shared, upstream) = (fault.clone(), moto.endpoint.replace("http://", ""));
        let serve = move || {
            listener.incoming().flatten().for_each(|tcp| drop(relay(&tcp, &upstream, &shared)));
        };
        thread::Builder::new().spawn(serve).unwrap();
        let site = Self { nodes, moto, endpoint, fault };
        site.s3("create_bucket", json!({}));
        site
    }

    fn start(&mut self, interval: &str) {
        self.nodes.config = format!(
            r#"backup "test" {{
              interval = "{interval}" retain = 2 storage_type = "aws-s3"
              aws_s3_bucket = "backups" aws_s3_endpoint = "{}"
            }}"#,
            self.endpoint
        );
        let (id, key) = (&*self.moto.access_key, &*self.moto.secret_key);
        self.nodes.start_with(1, &[("AWS_ACCESS_KEY_ID", id), ("AWS_SECRET_ACCESS_KEY", key)]);
        self.nodes.wait_for_voters(&[1]);
    }

    fn set(&self, fault: Fault) {
        *self.fault.lock().unwrap() = fault;
    }

    fn s3(&self, method: &str, mut arguments: Value) -> Value {
        arguments["Bucket"] = "backups".into();
        self.moto.call("s3", method, &arguments.to_string()).parse().unwrap()
    }

    fn objects(&self) -> Vec<Value> {
        let listed = self.s3("list_objects_v2", json!({}));
        listed["Contents"].as_array().unwrap().iter().map(|it| it["Key"].clone()).collect()
    }
}

/// Serves one request.
fn relay(mut client: &TcpStream, upstream: &str, fault: &Mutex<Fault>) -> io::Result<()> {
    let (mut reader, mut head) = (BufReader::new(client), String::new());
    while reader.read_line(&mut head)? > 2 {}
    let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name));
    let mut body = vec![0; header("content-length: ").map_or(0, |it| it.parse().unwrap())];
    io::Read::read_exact(&mut reader, &mut body)?;
    wait_until("the end of the hang", || *fault.lock().unwrap() != Fault::Hang);
    let last_byte = header("range: bytes=0-").map(|it| it.parse::<usize>().unwrap());
    let denied = || (403, "<Error><Code>AccessDenied</Code></Error>".to_owned());
    let fault = *fault.lock().unwrap();
    let (status, text) = match (fault, last_byte) {
        (Fault::DenyReads, Some(_)) => denied(),
        (Fault::DenyParts, _) if head.contains("partNumber=") => denied(),
        (Fault::Corrupt, Some(last)) => (206, "0".repeat(last + 1)),
        _ => {
            let mut server = TcpStream::connect(upstream)?;
            server.write_all(&[head.as_bytes(), &body].concat())?;
            server.shutdown(Shutdown::Write)?;
            return io::copy(&mut server, &mut client).map(drop);
        }
    };
    write!(client, "HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{text}", text.len())
}
