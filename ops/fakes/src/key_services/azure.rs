//! The keys of Azure Key Vault and Managed HSM, version 7.4 of the API.

use aws_lc_rs::signature::KeyPair;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use serde_json::{Value, json};

use super::material::Material;
use super::{Key, KeyServices};
use crate::Request;
use crate::server::text;

impl KeyServices {
    pub(super) fn azure(&mut self, request: &Request) -> (u16, Value) {
        match self.serve_azure(request) {
            Ok(body) => (200, body),
            Err((status, code)) => (status, json!({"error": {"code": code, "message": code}})),
        }
    }

    fn serve_azure(&mut self, request: &Request) -> Result<Value, (u16, &'static str)> {
        if !request.get("authorization").ends_with(".azure.net/.default") {
            return Err((401, "Unauthorized"));
        }
        if request.get("api-version") != "7.4" {
            return Err(INVALID);
        }
        let (segments, input) = (Vec::from_iter(request.path.split('/')), &request.json);
        let name = segments[1];
        if segments[2..] == ["create"] {
            let kind = format!("{}{}{}", text(&input["kty"]), input["key_size"], input["crv"]);
            let mut key = Key::new(input, &kind).ok_or(INVALID)?;
            // An existing key gets a new version.
            let earlier = self.keys.remove(name).into_iter().flat_map(|key| key.versions);
            key.versions = earlier.chain(key.versions).collect();
            self.keys.insert(name.into(), key);
        }
        let key = self.keys.get(name).ok_or(NOT_FOUND)?;
        let newest = format!("{:032}", key.versions.len());
        let version =
            segments.get(2).filter(|it| **it != "create").unwrap_or(&&*newest).to_string();
        let material = key.version(&version).ok_or(NOT_FOUND)?;
        let Some(operation) = segments.get(3) else {
            let mut jwk = jwk(material);
            jwk["kid"] = format!("https://fake.vault.azure.net/keys/{name}/{version}").into();
            for field in ["kty", "key_ops"] {
                jwk[field] = key.template[field].clone();
            }
            return Ok(json!({"key": jwk, "attributes": {"enabled": !self.is_disabled}}));
        };
        let operations = key.template["key_ops"].as_array();
        if self.is_disabled || !operations.is_some_and(|all| all.contains(&json!(operation))) {
            return Err((403, "Forbidden"));
        }
        operate(material, operation, input).ok_or(INVALID)
    }
}

fn jwk(material: &Material) -> Value {
    match material {
        Material::Rsa(key) => {
            let modulus = key.public_key().modulus().big_endian_without_leading_zero();
            json!({"n": BASE64.encode(modulus), "e": "AQAB"})
        }
        Material::Ec(bits, key) => {
            let (x, y) = key.public_key().as_ref()[1..].split_at(bits.div_ceil(8));
            json!({"crv": format!("P-{bits}"), "x": BASE64.encode(x), "y": BASE64.encode(y)})
        }
        _ => json!({}),
    }
}

fn operate(material: &Material, operation: &str, input: &Value) -> Option<Value> {
    let [value, iv, tag, data] =
        ["value", "iv", "tag", "aad"].map(|field| BASE64.decode(text(&input[field])).ok());
    let (algorithm, value, data) = (text(&input["alg"]), value?, data?);
    let output = match (operation, material, algorithm.split_at_checked(2)?) {
        ("sign", Material::Rsa(_), (scheme @ ("RS" | "PS"), bits)) => {
            material.sign(scheme == "PS", bits, &value)?
        }
        ("sign", Material::Ec(size, _), ("ES", bits)) => {
            fixed(&material.sign(false, bits, &value)?, size.div_ceil(8))
        }
        ("decrypt", Material::Rsa(_), _) if algorithm == "RSA-OAEP-256" => {
            material.decrypt(&value, &[])?
        }
        ("decrypt", Material::Aes(_), _) if algorithm == "A256GCM" => {
            material.decrypt(&[iv?, value, tag?].concat(), &data)?
        }
        ("encrypt", Material::Aes(_), _) if algorithm == "A256GCM" => {
            let sealed = material.encrypt(&value, &data)?;
            let (iv, rest) = sealed.split_at(12);
            let (value, tag) = rest.split_at(value.len());
            let [iv, value, tag] = [iv, value, tag].map(|part| BASE64.encode(part));
            return Some(json!({"iv": iv, "value": value, "tag": tag}));
        }
        _ => return None,
    };
    Some(json!({"value": BASE64.encode(output)}))
}

/// Converts an ECDSA signature from DER to two integers of `size` bytes.
fn fixed(der: &[u8], size: usize) -> Vec<u8> {
    let integers = &der[if der[1] == 0x81 { 3 } else { 2 }..];
    let (r, s) = integers[2..].split_at(integers[1].into());
    let padded = [r, &s[2..]].map(|integer| [&vec![0; size][..], integer].concat());
    padded.map(|integer| integer[integer.len() - size..].to_vec()).concat()
}

const INVALID: (u16, &str) = (400, "BadParameter");
const NOT_FOUND: (u16, &str) = (404, "KeyNotFound");
