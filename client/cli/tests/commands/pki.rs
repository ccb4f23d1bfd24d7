//! The `pki` commands beside those of Vault's CLI.

use conclave_testkit::program;
use serde_json::Value;

use super::{Dev, shell};

fn start() -> Dev {
    let dev = Dev::start("");
    dev.expect(&[
        "for mount in pki int; do vault secrets enable -path=$mount -max-lease-ttl=9000h pki; done",
        "vault write pki/root/generate/internal common_name=Root key_type=ec ttl=8000h issuer_name=root",
        "vault pki issue -issuer_name=one pki/issuer/root int common_name=One key_type=ec key_bits=384 \
         ttl=1000h ou=Ops max_path_length=1 permitted_dns_domains=a.test excluded_ip_ranges=10.1.0.0/16 \
         ip_sans=10.0.0.1 exclude_cn_from_sans=true",
    ]);
    dev
}

/// The exit code and the JSON output of a `pki` command.
fn pki(dev: &Dev, cli: &str, command: &str, arguments: &str) -> (Option<i32>, Value) {
    let mut shell =
        shell(dev.folder.path(), &format!("{cli} pki {command} -format=json {arguments}"));
    let output = shell.env("VAULT_ADDR", &dev.address).output().expect("there is a shell");
    let json = serde_json::from_slice(&output.stdout);
    (output.status.code(), json.unwrap_or_else(|_| panic!("{cli} {command}: {output:?}")))
}

/// The statuses and endpoints of each check, except those for headers, which need no tuning here.
fn without_messages(results: &Value) -> Vec<String> {
    let checks = results.as_object().expect("an object").iter();
    let checks = checks.filter(|(name, _)| *name != "allow_if_modified_since");
    let line = |name: &str, it: &Value| {
        format!("{name} {} {} {}", it["status_code"], it["status"], it["endpoint"])
    };
    let findings = checks
        .flat_map(|(name, all)| all.as_array().into_iter().flatten().map(move |it| line(name, it)));
    let mut lines: Vec<_> = findings.collect();
    lines.sort();
    // Vault's CLI repeats a denial for each issuer.
    lines.dedup_by(|next, previous| next == previous && next.contains("insufficient"));
    lines
}

#[test]
#[ignore = "needs vault"]
fn checks_have_the_results_and_exit_codes_of_vaults_cli() {
    let (dev, vault) = (start(), program("vault").display().to_string());
    dev.expect(&[
        "vault write pki/roles/web allowed_domains='*.a.test' allow_glob_domains=true key_type=ec",
        "vault write pki/issue/web common_name=www.a.test ttl=1h",
        "vault write int/config/auto-tidy enabled=true tidy_cert_store=true interval_duration=72h",
        "vault token create -id=weak -policy=default",
    ]);
    let settings = r#"{"hardware_backed_root": {"enabled": true},
        "ca_validity_period": {"enabled": true, "root_expiry_warning": "1d"}}"#;
    std::fs::write(dev.folder.path().join("file"), settings).expect("written");
    for (token, arguments) in [
        ("root", "pki"),
        ("root", "-return-indicator=permission int"),
        ("weak", "int"),
        ("root", "-default-disabled -health-config=file pki"),
    ] {
        let [theirs, ours] = [vault.as_str(), "conclave"].map(|cli| {
            let (code, results) =
                pki(&dev, &format!("VAULT_TOKEN={token} {cli}"), "health-check", arguments);
            (code, without_messages(&results))
        });
        assert_eq!(ours, theirs, "{arguments}");
    }
    for (command, arguments) in [
        ("health-check", "-list"),
        ("verify-sign", "pki/issuer/root int/issuer/one"),
        ("list-intermediates", "-use_names -indirect_sign=false int/issuer/one"),
    ] {
        assert_eq!(
            pki(&dev, "conclave", command, arguments),
            pki(&dev, &vault, command, arguments)
        );
    }
}

#[test]
#[ignore = "needs openssl"]
fn reissue_keeps_the_names_constraints_and_key_type() {
    let dev = start();
    let text = |name: &str| {
        let openssl = program("openssl");
        format!("vault read int/issuer/{name}/pem | {} x509 -noout -text", openssl.display())
    };
    let kept =
        "OU\nOps\nP-384\npathlen:1\nDNS:a.test\nIP:10.1.0.0/255.255.0.0\nIP Address:10.0.0.1";
    dev.expect(&[
        "vault pki reissue -issuer_name=two pki/issuer/root int/issuer/one int common_name=Two",
        &format!("{}\nTwo\n{kept}", text("two")),
        "vault pki reissue -type=existing -issuer_name=same pki/issuer/root int/issuer/one int",
        "test $(vault read -field=key_id int/issuer/one) = $(vault read -field=key_id int/issuer/same)",
        "vault pki issue pki/issuer/root int common_name=x key_type=ec not_after=never\ndelete the unused key int/key/\n[1]",
        "vault pki issue pki int common_name=x\nMOUNT/issuer/NAME\n[1]",
        "vault pki health-check secret\nnot a PKI mount\n[1]",
    ]);
}

#[test]
fn issue_names_a_misspelled_field_and_signs_nothing_for_a_name_in_use() {
    start().expect(&[
        "vault pki issue -issuer_name=one pki/issuer/root int common_name=x key_type=ec\n\
         already has an issuer named one\n[1]",
        "test $(vault list -format=yaml pki/certs | wc -l) = 2",
        "vault pki issue pki/issuer/root int common_name=x key_type=ec ttl=1h max_path_length=0 \
         permited_dns_domains=a.test\nunrecognized parameters: [permited_dns_domains]",
    ]);
}

#[test]
fn a_token_needs_no_permission_to_read_issuers() {
    start().expect(&[
        r#"for path in pki/issuer/+/sign-intermediate 'int/intermediate/*' 'int/issuers/import/*'; do echo "path \"$path\" { capabilities = [\"update\"] }"; done | vault policy write signer -"#,
        "vault token create -id=signer -policy=signer && vault token create -id=weak -policy=default",
        "VAULT_TOKEN=signer vault pki issue pki/issuer/root int common_name=x key_type=ec ttl=1h\n\
         BEGIN CERTIFICATE",
        "VAULT_TOKEN=weak vault pki verify-sign pki/issuer/root int/issuer/one\npath_match         true",
        "VAULT_TOKEN=weak vault pki list-intermediates pki/issuer/root\nsees no PKI mount\n[1]",
    ]);
}

#[test]
#[ignore = "needs openssl"]
fn transit_import_takes_pem_and_refuses_hex() {
    let openssl = program("openssl").display().to_string();
    Dev::start("").expect(&[
        "vault secrets enable transit",
        &format!("{openssl} ecparam -genkey -name prime256v1 > key.pem"),
        "vault transit import transit/keys/a @key.pem type=ecdsa-p256\nSuccess!",
        &format!(
            "vault transit import transit/keys/b {} type=hmac\nKEY is hex\n[1]",
            "a1".repeat(32)
        ),
    ]);
}
