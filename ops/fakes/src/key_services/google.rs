//! The key ring `ring` of the project `app` in Google Cloud KMS.

use serde_json::{Value, json};

use super::{Key, KeyServices, decode, encode};
use crate::Request;
use crate::google::error;
use crate::server::text;

impl KeyServices {
    pub(super) fn google(&mut self, request: &Request) -> (u16, Value) {
        if request.get("authorization") != format!("Bearer {}", Self::SECRET) {
            return error(401, "UNAUTHENTICATED");
        }
        match self.serve_google(request) {
            Ok(body) => (200, body),
            Err((status, code)) => error(status, code),
        }
    }

    fn serve_google(&mut self, request: &Request) -> Result<Value, (u16, &'static str)> {
        let (path, input) = (request.path.strip_prefix(KEYS).ok_or(NOT_FOUND)?, &request.json);
        let segments = Vec::from_iter(path.split(['/', ':']).skip(1));
        let Some(name) = segments.first() else { return self.create_google_key(request) };
        let key = self.keys.get_mut(*name).ok_or(NOT_FOUND)?;
        let state = match (key.pending, self.is_disabled) {
            (1.., _) => "PENDING_GENERATION",
            (0, true) => "DISABLED",
            (0, false) => "ENABLED",
        };
        key.pending = key.pending.saturating_sub(1);
        let (purpose, template) =
            (text(&key.template["purpose"]), &key.template["versionTemplate"]);
        let bytes = |field| decode(&input[field]).ok_or(INVALID);
        let data = bytes("additionalAuthenticatedData")?;
        let (material, method) = match segments[1..] {
            ["decrypt"] => (&key.versions[0], "decrypt"),
            ["cryptoKeyVersions", number] => (key.version(number).ok_or(NOT_FOUND)?, ""),
            ["cryptoKeyVersions", number, method] if method != "decrypt" => {
                (key.version(number).ok_or(NOT_FOUND)?, method)
            }
            _ => return Err(NOT_FOUND),
        };
        let (field, output) = match (request.method.as_str(), method, purpose) {
            ("GET", "", _) => {
                let mut version = template.clone();
                version["state"] = state.into();
                return Ok(version);
            }
            _ if state != "ENABLED" => return Err((400, "FAILED_PRECONDITION")),
            ("GET", "publicKey", _) => return Ok(json!({"pem": material.public_pem()})),
            ("POST", "asymmetricSign", "ASYMMETRIC_SIGN") => {
                let algorithm = text(&template["algorithm"]);
                let (bits, signed) = match algorithm.split_once("_SHA") {
                    Some((_, bits)) => (bits, &input["digest"][format!("sha{bits}")]),
                    None => ("", &input["data"]),
                };
                let signed = decode(signed).ok_or(INVALID)?;
                ("signature", material.sign(algorithm.contains("PSS"), bits, &signed))
            }
            ("POST", "encrypt", "ENCRYPT_DECRYPT") => {
                let plaintext =
                    Some(bytes("plaintext")?).filter(|it| it.len() + data.len() <= 8192);
                ("ciphertext", plaintext.and_then(|it| material.encrypt(&it, &data)))
            }
            ("POST", "decrypt", "ENCRYPT_DECRYPT") => {
                let ciphertext = bytes("ciphertext")?;
                ("plaintext", key.versions.iter().find_map(|it| it.decrypt(&ciphertext, &data)))
            }
            ("POST", "asymmetricDecrypt", "ASYMMETRIC_DECRYPT") => {
                ("plaintext", material.decrypt(&bytes("ciphertext")?, &[]))
            }
            _ => return Err((400, "FAILED_PRECONDITION")),
        };
        Ok(json!({field: encode(&output.ok_or(INVALID)?)}))
    }

    fn create_google_key(&mut self, request: &Request) -> Result<Value, (u16, &'static str)> {
        let (name, input) = (request.get("cryptoKeyId"), &request.json);
        if self.keys.contains_key(name) {
            return Err((409, "ALREADY_EXISTS"));
        }
        let key = Key::new(input, text(&input["versionTemplate"]["algorithm"])).ok_or(INVALID)?;
        let pending = u32::from(input["purpose"] != "ENCRYPT_DECRYPT");
        self.keys.insert(name.into(), Key { pending, ..key });
        Ok(input.clone())
    }
}

const KEYS: &str = "v1/projects/app/locations/global/keyRings/ring/cryptoKeys";
const INVALID: (u16, &str) = (400, "INVALID_ARGUMENT");
const NOT_FOUND: (u16, &str) = (404, "NOT_FOUND");
