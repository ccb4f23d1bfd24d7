//! Devices with real files, disks and receivers.

mod files;
mod receivers;

use std::path::Path;
use std::time::Duration;

use conclave_ports::Ports;
use conclave_system as system;
use serde_json::{Value, json};

use super::*;
use crate::{Audit, Expectation, HashKey, Record, Report, RequestPart, Verifier};

/// Called for every option that the parser reads.
pub(super) fn assert_documented(option: &str) {
    let reference = include_str!("../../../../../docs/reference/configuration.md");
    assert!(
        reference.contains(&format!("`{option}`")),
        "docs/reference/configuration.md lacks {option}"
    );
}

fn config(value: Value) -> DeviceConfig {
    let raw = serde_json::from_value(value).expect("the device deserializes");
    DeviceConfig::new(raw, Path::new("/"), &mut Vec::new()).expect("the device is valid")
}

fn file_config(path: &Path) -> DeviceConfig {
    config(json!({"type": "file", "options": {"file_path": path}}))
}

async fn audit_of(config: &DeviceConfig) -> Audit {
    let ports = system::ports();
    let destination = Destination { config: config.clone(), from_api: None };
    let device = start_device(destination, None, &ports);
    if let Target::File { .. } = config.target {
        until_open(&device).await;
    }
    Audit::new(vec![(device, key(&ports))], ports)
}

/// Waits until the device has written its `opened` marker.
async fn until_open(device: &Device) {
    for _ in 0..12_000 {
        if device.head().seq > 0 {
            return;
        }
        pause(Duration::from_millis(5)).await;
    }
    panic!("the device was not opened");
}

fn key(ports: &Ports) -> HashKey {
    HashKey::make_throwaway(&*ports.rng)
}

fn record(id: &str) -> Record<'_> {
    let request = RequestPart {
        id,
        path: "secret/data/app",
        body: b"{\"a\":\"canary\"}",
        ..Default::default()
    };
    Record { time_ms: 1, request, ..Record::default() }
}

/// The request IDs in a log.
fn ids(text: &str) -> Vec<String> {
    let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).expect("it is JSON"));
    lines.filter_map(|line| Some(line["request"]["id"].as_str()?.to_owned())).collect()
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).expect("it can be read")
}

fn verified(paths: &[&Path]) -> Report {
    let mut verifier = Verifier::new(Expectation { from_start: true, ..Expectation::default() });
    for path in paths {
        let file = std::fs::File::open(path).expect("it is there");
        verifier.read("file", &mut std::io::BufReader::new(file)).expect("it can be read");
    }
    verifier.finish()
}

async fn pause(duration: Duration) {
    system::ports().clock.sleep(duration).await;
}

/// Retries until the record is accepted.
async fn until_accepted(audit: &Audit, id: &str) {
    for _ in 0..200 {
        if audit.request(&record(id)).await.is_ok() {
            return;
        }
        pause(Duration::from_millis(20)).await;
    }
    panic!("the device did not recover");
}
