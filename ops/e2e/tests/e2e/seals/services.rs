//! Sets up key services and returns their `seal` blocks.

use std::fs;
use std::process::Command;

use conclave_e2e::{Api, run};
use conclave_testkit::{Moto, program};
use serde_json::{Value, json};

use crate::seals::server::Server;

pub(crate) const PIN: &str = "canary-pin-4711";

pub(crate) fn static_key(digit: char) -> String {
    format!(r#"seal "static" {{ current_key = "{}" }} "#, digit.to_string().repeat(64))
}

/// Creates a new key.
pub(crate) fn aws(moto: &Moto) -> String {
    let key: Value = serde_json::from_str(&moto.call("kms", "create_key", "{}")).unwrap();
    let (Moto { endpoint, access_key, secret_key, .. }, arn) = (moto, &key["KeyMetadata"]["Arn"]);
    format!(
        r#"seal "awskms" {{
            kms_key_id = {arn} endpoint = "{endpoint}" access_key = "{access_key}" secret_key = "{secret_key}"
        }} "#
    )
}

/// Creates an empty token that `server` can use. Its PIN is in a file as Windows saves it.
pub(crate) fn softhsm(server: &mut Server) -> String {
    let [tokens, config, pin] =
        ["tokens", "softhsm.conf", "pin"].map(|name| server.directory().join(name));
    fs::create_dir(&tokens).unwrap();
    fs::write(&config, format!("directories.tokendir = {}\n", tokens.display())).unwrap();
    let utf16 =
        Vec::from_iter(format!("\u{feff}{PIN}\r\n").encode_utf16().flat_map(u16::to_le_bytes));
    fs::write(pin, utf16).unwrap();
    let mut util = Command::new(program("softhsm2-util"));
    util.env("SOFTHSM2_CONF", &config).args(["--init-token", "--free", "--label", "conclave"]);
    run(util.args(["--pin", PIN, "--so-pin", "officer"]));
    server.environment.push(("SOFTHSM2_CONF", config.display().to_string()));
    r#"seal "pkcs11" {
        lib = "/usr/lib/softhsm/libsofthsm2.so" token_label = "conclave" pin = "file://pin"
        key_label = "first" generate_key = "true"
    } "#
    .to_owned()
}

/// Also returns the block's token, which is periodic and may only encrypt and decrypt.
pub(crate) fn transit(api: &Api) -> (String, String) {
    api.post("sys/mounts/transit", json!({"type": "transit"}));
    api.post("transit/keys/unseal", json!({}));
    let rule = |verb| format!(r#"path "transit/{verb}/unseal" {{ capabilities = ["update"] }}"#);
    api.post(
        "sys/policies/acl/unseal",
        json!({"policy": rule("encrypt") + "\n" + &rule("decrypt")}),
    );
    let created =
        api.post("auth/token/create-orphan", json!({"policies": ["unseal"], "period": "1h"}));
    let (address, token) = (&api.address, created["auth"]["client_token"].as_str().unwrap());
    let seal = format!(
        r#"seal "transit" {{ address = "{address}" token = "{token}" mount_path = "transit/" key_name = "unseal" }} "#
    );
    (seal, token.to_owned())
}
