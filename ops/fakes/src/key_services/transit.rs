//! A transit engine at `transit/`, and the renewal of its token.

use aws_lc_rs::signature::KeyPair;
use serde_json::{Map, Value, json};

use super::material::Material;
use super::{Key, KeyServices, decode, encode};
use crate::Request;
use crate::server::text;

impl KeyServices {
    pub(super) fn transit(&mut self, request: &Request) -> (u16, Value) {
        if request.get("x-vault-token") != Self::SECRET || self.is_disabled {
            return (403, json!({"errors": ["permission denied"]}));
        }
        let (segments, input) = (Vec::from_iter(request.path.split('/')), &request.json);
        let data = match segments[1..] {
            ["auth", "token", "renew-self"] => {
                return (200, json!({"auth": {"lease_duration": 3600}}));
            }
            ["transit", "keys", name] if request.method == "GET" => match self.keys.get(name) {
                Some(key) => Some(describe(key)),
                None => return (404, json!({"errors": []})),
            },
            ["transit", "keys", name] => Key::new(input, text(&input["type"]))
                .map(|key| describe(self.keys.entry(name.into()).or_insert(key))),
            ["transit", operation, name] => {
                self.keys.get(name).and_then(|key| operate(key, operation, input))
            }
            _ => return (404, json!({"errors": ["no handler for route"]})),
        };
        data.map_or((400, json!({"errors": ["invalid request"]})), |data| {
            (200, json!({"data": data}))
        })
    }
}

fn describe(key: &Key) -> Value {
    let entry = |material: &Material| match material {
        Material::Aes(_) => json!(1_700_000_000),
        Material::Ed25519(key) => json!({"public_key": encode(key.public_key().as_ref())}),
        _ => json!({"public_key": material.public_pem()}),
    };
    let versions =
        key.versions.iter().zip(1..).map(|(it, number)| (format!("{number}"), entry(it)));
    let versions = Map::from_iter(versions);
    json!({"type": key.template["type"], "latest_version": versions.len(), "keys": versions})
}

fn operate(key: &Key, operation: &str, input: &Value) -> Option<Value> {
    let data = decode(&input["associated_data"])?;
    if operation == "decrypt" {
        let (number, encoded) =
            text(&input["ciphertext"]).strip_prefix("vault:v")?.split_once(':')?;
        let plaintext = key.version(number)?.decrypt(&decode(&json!(encoded))?, &data)?;
        return Some(json!({"plaintext": encode(&plaintext)}));
    }
    let number = input["key_version"].as_u64().unwrap_or(key.versions.len() as u64).to_string();
    let material = key.version(&number)?;
    let (field, output) = match operation {
        "encrypt" => ("ciphertext", material.encrypt(&decode(&input["plaintext"])?, &data)?),
        "sign" if (input["prehashed"] == true) != matches!(material, Material::Ed25519(_)) => {
            let bits = text(&input["hash_algorithm"]).trim_start_matches("sha2-");
            let is_pss = input["signature_algorithm"] != "pkcs1v15";
            ("signature", material.sign(is_pss, bits, &decode(&input["input"])?)?)
        }
        _ => return None,
    };
    Some(json!({field: format!("vault:v{number}:{}", encode(&output))}))
}
