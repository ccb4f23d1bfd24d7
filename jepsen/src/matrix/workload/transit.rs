//! Transit key rotation. Every node must encrypt with the latest version and decrypt all versions.

use std::cell::RefCell;
use std::collections::BTreeMap;

use anyhow::Context;
use serde_json::{Value, json};

use super::driver::Generator;
use crate::http::NodeClient;
use crate::matrix::client::{Client, Connection, configure};
use crate::matrix::testbed::{RECOVERY_MAX, poll};
use crate::response::ResponseExt;

#[derive(Default)]
pub(super) struct Transit {
    /// The first message of each key and version. A version that is replaced cannot decrypt it.
    messages: RefCell<BTreeMap<(usize, u64), Message>>,
}

#[derive(Clone)]
struct Message {
    key: usize,
    plaintext: String,
    ciphertext: String,
}

impl Generator for Transit {
    async fn set_up(&self, root: &NodeClient) -> anyhow::Result<()> {
        configure(root, "sys/mounts/transit", json!({"type": "transit"})).await?;
        for key in self.keys() {
            configure(root, &format!("transit/keys/k{key}"), json!({})).await?;
        }
        Ok(())
    }

    async fn write(&self, client: &mut Client<'_>) -> Option<usize> {
        let key = client.random.below(KEYS);
        if client.random.below(2) == 0 && !client.uncertain_keys.contains(&key) {
            let rotate = async |http: &mut Connection| {
                let response =
                    http.post(&format!("transit/keys/k{key}/rotate"), &json!({})).await?;
                Ok(json!({"version": response.field("/data/latest_version")?}))
            };
            return client.invoke("rotate", Some(key), Value::Null, rotate).await.map(|_| key);
        }
        let newest = self.messages.borrow().range(..(key + 1, 0)).next_back()?.1.clone();
        decrypt(client, &newest).await.map(|()| newest.key)
    }

    async fn read(&self, client: &mut Client<'_>, key: usize) -> Option<()> {
        // Sixteen hexadecimal digits are valid base64.
        let plaintext = format!("{:016x}", client.random.next());
        let body = json!({"plaintext": plaintext});
        let encrypt = async |http: &mut Connection| {
            let response = http.post(&format!("transit/encrypt/k{key}"), &body).await?;
            let version =
                response.field("/data/key_version")?.as_u64().context("no key version")?;
            let message =
                Message { key, plaintext, ciphertext: response.string("/data/ciphertext")? };
            self.messages.borrow_mut().entry((key, version)).or_insert(message);
            Ok(json!({"version": version}))
        };
        client.invoke("encrypt", Some(key), body.clone(), encrypt).await.map(drop)
    }

    fn keys(&self) -> Vec<usize> {
        (0..KEYS).collect()
    }

    async fn finish(&self, client: &mut Client<'_>) -> anyhow::Result<()> {
        for message in self.messages.take().values() {
            poll(RECOVERY_MAX, "a final decryption", async || decrypt(client, message).await)
                .await?;
        }
        Ok(())
    }
}

async fn decrypt(client: &mut Client<'_>, message: &Message) -> Option<()> {
    let Message { key, plaintext, ciphertext } = message;
    let decrypt = async |http: &mut Connection| {
        let body = json!({"ciphertext": ciphertext});
        let response = http.post(&format!("transit/decrypt/k{key}"), &body).await?;
        Ok(json!({"plaintext": response.string("/data/plaintext")?}))
    };
    client.invoke("decrypt", Some(*key), json!({"plaintext": plaintext}), decrypt).await.map(drop)
}

const KEYS: usize = 32;
