//! Runs the requests of `signing.txt` on Vault and on Conclave, and compares what they sign, field by
//! field as OpenSSL prints it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use conclave_e2e::{Api, Cluster, run};
use conclave_testkit::{program, start_vault};
use serde_json::Value;

use crate::pki::{mount, openssl, save};

type Fields = BTreeMap<String, String>;

#[test]
#[ignore = "needs openssl, vault"]
fn every_signing_route_produces_what_vault_does() {
    let cluster = &Cluster::start_with(1, &["--plain-http"], "");
    let (_vault, api) = start_vault(cluster.directory(), "root");
    let mut servers = [api, cluster.api()].map(|api| Server { api, variables: BTreeMap::new() });
    servers.iter().for_each(|server| mount(&server.api, "pki"));
    openssl(cluster, "ecparam -name prime256v1 -genkey -out key.pem", &[]);

    let (mut failures, mut starts) = (Vec::new(), Vec::new());
    let lines = include_str!("signing.txt").lines();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(arguments) = line.strip_prefix("req ") {
            let pem = Value::from(make_input(cluster, arguments));
            servers.iter_mut().for_each(|server| server.remember("input", &pem));
            continue;
        }
        let (request, intended) = line.split_once(" ~ ").unwrap_or((line, ""));
        let intended = BTreeSet::from_iter(intended.split(", ").filter(|name| !name.is_empty()));
        let (status, request) = request.split_once(' ').expect("a status and a request");
        #[expect(clippy::disallowed_methods, reason = "the servers sign at different times")]
        starts.push(Instant::now());
        let [theirs, ours] = servers.each_mut().map(|server| server.send(cluster, request));
        // A published CRL has the time of the previous request, which rotates it.
        let elapsed = starts[starts.len().saturating_sub(2)].elapsed();
        let different = differences(&theirs, &ours, elapsed);
        if ours["status"] != status || different != intended {
            let values = different.iter().map(|name| (name, theirs.get(*name), ours.get(*name)));
            let values = Vec::from_iter(values);
            failures
                .push(format!("{line}\n{} (field, Vault, Conclave): {values:#?}", ours["status"]));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

struct Server {
    api: Api,
    variables: BTreeMap<String, String>,
}

impl Server {
    fn remember(&mut self, name: &str, value: &Value) {
        self.variables.insert(format!("${name}"), value.to_string());
    }

    /// Sends `PATH BODY`, or reads `PATH`, and describes the outcome.
    fn send(&mut self, cluster: &Cluster, request: &str) -> Fields {
        let (path, body) = request.split_once(' ').unwrap_or((request, "null"));
        let fill = |body: String, (name, value): (&String, &String)| body.replace(name, value);
        let body: Value = self.variables.iter().fold(body.to_owned(), fill).parse().expect(request);
        let method = if body.is_null() { "GET" } else { "POST" };
        let (status, response) = self.api.request(method, &format!("pki/{path}"), body);
        let (data, status) = (&response["data"], if status == 200 { "ok" } else { "refused" });
        let mut fields = Fields::from([("status".into(), status.into())]);
        for (name, command) in [
            ("certificate", "x509 -certopt ext_dump"),
            ("csr", "req -reqopt ext_dump"),
            ("crl", "crl"),
        ] {
            if data[name].is_string() {
                self.remember(name, &data[name]);
                save(cluster, "signed.pem", &data[name]);
                let text = openssl(cluster, &format!("{command} -in signed.pem -noout -text"), &[]);
                fields.extend(parse(&text, if name == "csr" { 16 } else { 12 }));
                let chain = data["ca_chain"].as_array().map_or(0, Vec::len);
                fields.insert("ca_chain".into(), chain.to_string());
            }
        }
        fields
    }
}

fn make_input(cluster: &Cluster, arguments: &str) -> String {
    let mut command = cluster.command(program("openssl"));
    command.args(["req", "-new", "-config", "/dev/null", "-utf8", "-key", "key.pem"]);
    run(command.args(arguments.split(" | ")))
}

/// A line that is indented by more than `depth` continues a field. Long hexadecimal values, which
/// are keys, signatures and serial numbers, are left out.
fn parse(text: &str, depth: usize) -> Fields {
    let (mut fields, mut name, mut is_in_number) = (Fields::new(), "", false);
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        let mut value = line.trim();
        let is_hex = value.chars().all(|c| c == ':' || c.is_ascii_hexdigit());
        if is_hex && (is_in_number || value.len() > 40) {
            is_in_number = value.ends_with(':');
            continue;
        }
        if line.len() - line.trim_start().len() <= depth {
            (name, value) = value.split_once(':').unwrap_or((value, ""));
            name = name.trim_start_matches("X509v3").trim();
        }
        fields.entry(name.into()).or_default().extend([value.trim(), " "]);
    }
    fields
}

fn differences<'a>(theirs: &'a Fields, ours: &'a Fields, elapsed: Duration) -> BTreeSet<&'a str> {
    if theirs["status"] != ours["status"] {
        return BTreeSet::from(["status"]);
    }
    let is_alike = |name: &str| match (theirs.get(name), ours.get(name)) {
        (Some(one), Some(other)) if TIMES.contains(&name) => {
            seconds(one).abs_diff(seconds(other)) <= elapsed.as_secs() + 2
        }
        (one, other) => one == other,
    };
    theirs.keys().chain(ours.keys()).map(String::as_str).filter(|name| !is_alike(name)).collect()
}

/// Converts `Dec 31 23:59:59 2030 GMT` to seconds since March of the year 0.
fn seconds(time: &str) -> u64 {
    let month = "MarAprMayJunJulAugSepOctNovDecJanFeb".find(&time[..3]).expect("a month") / 3;
    let numbers = Vec::from_iter(time.split([' ', ':']).flat_map(str::parse::<usize>));
    let [day, hour, minute, second, year] = numbers[..] else { panic!("not a time: {time}") };
    let year = year - usize::from(month >= 10);
    let days = year * 365 + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day;
    (((days * 24 + hour) * 60 + minute) * 60 + second) as u64
}

const TIMES: [&str; 4] = ["Not Before", "Not After", "Last Update", "Next Update"];
