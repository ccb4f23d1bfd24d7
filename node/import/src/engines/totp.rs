//! The `totp` secrets engine.

use conclave_totp::import;

use crate::{Kind, Mount, Result, Rule};

pub(super) const KIND: Kind = Kind::new(import);

fn import(mount: &Mount) -> Result {
    mount.source.each("key/", |name, key| {
        mount.source.report_as(&format!("keys/{name}"));
        let algorithm = ALGORITHMS.get(key.get::<usize>("algorithm")?);
        let mut body = key.body(KEY)?;
        body["algorithm"] = (*algorithm.ok_or_else(|| key.malformed("algorithm"))?).into();
        body["skew"] = key.get::<u64>("skew")?.into();
        let name = name.to_owned();
        mount.store_object(&format!("keys/{name}"), &body, move |cx| import::key(cx, &name))
    })
}

const KEY: &[Rule] = &[Rule::Same(&["key", "issuer", "account_name", "period", "digits"])];

/// By their stored numbers.
const ALGORITHMS: [&str; 3] = ["SHA1", "SHA256", "SHA512"];

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::testing::Vault;

    #[test]
    fn a_key_with_an_unknown_algorithm_is_reported() {
        let mut vault = Vault::default();
        let prefix = vault.mount("totp/", "totp");
        for (name, algorithm) in [("ada@example.com", 2), ("md5", 3)] {
            let key = json!({"key": "jbswy3dpehpk3pxp", "algorithm": algorithm, "period": 60});
            vault.put(&format!("{prefix}key/{name}"), key);
        }
        let imported = vault.import();
        let key = imported.read("totp/keys/ada@example.com");
        assert_eq!([&key["algorithm"], &key["period"]], [&json!("SHA512"), &json!(60)]);
        assert_eq!(
            imported.findings(),
            ["totp/keys/md5: the field algorithm has an unknown format"]
        );
    }
}
