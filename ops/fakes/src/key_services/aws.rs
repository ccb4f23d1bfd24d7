//! AWS KMS and `AssumeRole`. Request signatures are not verified.

use serde_json::{Value, json};

use super::material::{Material, hash};
use super::{Key, KeyServices, decode, encode};
use crate::Request;
use crate::server::text;

impl KeyServices {
    pub(super) fn aws(&mut self, operation: &str, request: &Request) -> (u16, Value) {
        if request.get("Action") == "AssumeRole" {
            return (200, SESSION.into());
        }
        match self.serve_aws(operation, &request.json) {
            Ok(body) => (200, body),
            Err(code) => (400, json!({"__type": code, "message": code})),
        }
    }

    fn serve_aws(&mut self, operation: &str, input: &Value) -> Result<Value, &'static str> {
        if operation == "CreateKey" {
            let id = format!("new-{}", self.log.len());
            self.unnamed
                .insert(id.clone(), Key::new(input, text(&input["KeySpec"])).ok_or(INVALID)?);
            return Ok(json!({"KeyMetadata": {"KeyId": id}}));
        }
        if operation == "CreateAlias" {
            let name = text(&input["AliasName"]).strip_prefix("alias/").ok_or(INVALID)?;
            if self.keys.contains_key(name) {
                return Err("AlreadyExistsException");
            }
            let key = self.unnamed.remove(text(&input["TargetKeyId"])).ok_or(NOT_FOUND)?;
            self.keys.insert(name.into(), key);
            return Ok(Value::Null);
        }
        let (id, key, material) = self.resolve(text(&input["KeyId"])).ok_or(NOT_FOUND)?;
        let Key { template, .. } = key;
        let signs = template["KeyUsage"] == "SIGN_VERIFY";
        let context = input["EncryptionContext"].to_string().into_bytes();
        let bounded = |field| decode(&input[field]).filter(|it| (1..=4096).contains(&it.len()));
        Ok(match operation {
            "DescribeKey" => json!({"KeyMetadata": {
                "KeyId": id, "KeySpec": template["KeySpec"], "KeyUsage": template["KeyUsage"],
                "KeyState": if self.is_disabled { "Disabled" } else { "Enabled" },
            }}),
            _ if self.is_disabled => return Err("DisabledException"),
            "GetPublicKey" => json!({"PublicKey": encode(&material.public_der().ok_or(INVALID)?)}),
            "Sign" if signs => {
                let signature = bounded("Message").and_then(|it| sign(material, input, it));
                json!({"Signature": encode(&signature.ok_or(INVALID)?)})
            }
            "Encrypt" if !signs => {
                let blob = bounded("Plaintext").and_then(|it| material.encrypt(&it, &context));
                json!({"CiphertextBlob": encode(&blob.ok_or(INVALID)?)})
            }
            "Decrypt" if !signs => {
                let blob = decode(&input["CiphertextBlob"]).ok_or(INVALID)?;
                let plaintext = material.decrypt(&blob, &context);
                json!({"Plaintext": encode(&plaintext.ok_or("InvalidCiphertextException")?)})
            }
            _ => return Err("InvalidKeyUsageException"),
        })
    }

    /// A key's ID is its alias and its number there, as in `ca_1`.
    fn resolve(&self, name: &str) -> Option<(String, &Key, &Material)> {
        let id = match name.rsplit(':').next()?.split_once('/') {
            Some(("alias", alias)) => format!("{alias}_{}", self.keys.get(alias)?.versions.len()),
            Some((_, id)) => id.to_owned(),
            None => name.to_owned(),
        };
        let (alias, number) = id.rsplit_once('_')?;
        let key = self.keys.get(alias)?;
        let material = key.version(number)?;
        Some((id, key, material))
    }
}

fn sign(material: &Material, input: &Value, message: Vec<u8>) -> Option<Vec<u8>> {
    let (scheme, bits) = text(&input["SigningAlgorithm"]).split_once("_SHA_")?;
    let signed = match (material, scheme, text(&input["MessageType"])) {
        (Material::Ed25519(_), "ED25519", "RAW") => message,
        (Material::Rsa(_), "RSASSA_PSS" | "RSASSA_PKCS1_V1_5", kind)
        | (Material::Ec(..), "ECDSA", kind) => match kind {
            "RAW" => hash(bits, &message)?,
            "DIGEST" => message,
            _ => return None,
        },
        _ => return None,
    };
    material.sign(scheme == "RSASSA_PSS", bits, &signed)
}

const INVALID: &str = "ValidationException";
const NOT_FOUND: &str = "NotFoundException";
const SESSION: &str = "<AssumeRoleResponse><AssumeRoleResult><Credentials>\
    <AccessKeyId>ASIAROLE</AccessKeyId><SecretAccessKey>secret</SecretAccessKey>\
    <SessionToken>session</SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration>\
    </Credentials></AssumeRoleResult></AssumeRoleResponse>";
