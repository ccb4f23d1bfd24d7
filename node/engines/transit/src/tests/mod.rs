//! Tests of the whole engine on an in-memory mount.

mod guards;
mod legacy;
mod lifecycle;
mod managed;
mod managed_history;
mod signatures;
mod warnings;

mod interop;
mod vault;

use conclave_mount::testing::{Harness, block_on};
use conclave_mount::{Operation, Router};
use serde_json::{Value, json};

use crate::text;

/// A transit mount, here or in Vault.
trait Transit {
    /// Returns the status, and the `data` or the error message.
    fn send(&mut self, method: &str, path: &str, body: &Value) -> (u16, Value);

    #[track_caller]
    fn ok(&mut self, method: &str, path: &str, body: &Value) -> Value {
        let (status, data) = self.send(method, path, body);
        assert!(status < 300, "{method} {path} {body}: {status} {data}");
        data
    }

    #[track_caller]
    fn get(&mut self, path: &str) -> Value {
        self.ok("GET", path, &Value::Null)
    }

    #[track_caller]
    fn post(&mut self, path: &str, body: Value) -> Value {
        self.ok("POST", path, &body)
    }

    /// Expects a POST, or a GET if `body` is null, to fail with status 400 and this text.
    #[track_caller]
    fn refuses(&mut self, path: &str, body: Value, expected: &str) {
        let (status, error) = self.send(if body.is_null() { "GET" } else { "POST" }, path, &body);
        let matches = error.as_str().is_some_and(|error| error.contains(expected));
        assert!(status == 400 && matches, "{path} {body}: {status} {error}");
    }
}

type Mount = Harness<Router>;

impl Transit for Mount {
    fn send(&mut self, method: &str, path: &str, body: &Value) -> (u16, Value) {
        use conclave_mount::ErrorCode::{Internal, InvalidRequest, NotFound, Unavailable};
        let operation = match method {
            "GET" => Operation::Read,
            "LIST" => Operation::List,
            "DELETE" => Operation::Delete,
            _ => Operation::Write,
        };
        match block_on(self.respond(operation, path, body)) {
            Ok(response) => match &response.data {
                Some(data) => {
                    (response.status.unwrap_or(200), serde_json::from_slice(data).unwrap())
                }
                None => (204, Value::Null),
            },
            Err(error) => {
                assert_eq!(error.internal, None, "{path} {body}");
                let status = match error.code {
                    InvalidRequest => 400,
                    NotFound => 404,
                    Internal => 500,
                    Unavailable => 503,
                    other => panic!("{path}: {other:?}"),
                };
                (status, error.message.into())
            }
        }
    }
}

fn mount() -> Mount {
    Harness::new(crate::engine())
}

fn warnings(mount: &mut Mount, path: &str, body: &Value) -> Vec<String> {
    block_on(mount.respond(Operation::Write, path, body)).unwrap().warnings
}

/// The fields of both objects.
fn merged(base: &Value, extra: Value) -> Value {
    let mut fields = base.as_object().unwrap().clone();
    fields.extend(serde_json::from_value::<serde_json::Map<_, _>>(extra).unwrap());
    fields.into()
}

/// The request for a key that can be exported and backed up.
fn portable(kind: &str) -> Value {
    let size = if kind == "hmac" { 200 } else { 0 };
    json!({"type": kind, "key_size": size, "exportable": true, "allow_plaintext_backup": true})
}

fn bytes(value: &Value) -> Vec<u8> {
    text::decode("test", value.as_str()).unwrap()
}

const DATA: &str = "dGhlIHF1aWNrIGJyb3duIGZveA==";
const OTHER: &str = "b3RoZXI=";

const HASHES: [&str; 9] = [
    "sha1", "sha2-224", "sha2-256", "sha2-384", "sha2-512", "sha3-224", "sha3-256", "sha3-384",
    "sha3-512",
];

/// The key types of Vault's community edition.
const VAULT_KINDS: [&str; 11] = [
    "aes128-gcm96",
    "aes256-gcm96",
    "chacha20-poly1305",
    "hmac",
    "ed25519",
    "ecdsa-p256",
    "ecdsa-p384",
    "ecdsa-p521",
    "rsa-2048",
    "rsa-3072",
    "rsa-4096",
];

#[test]
fn every_request_field_has_help() {
    assert_eq!(mount().undocumented_fields(), [""; 0]);
}
