//! The requests that operators send for the manifests in the manual. The operators do not run.

use serde_json::{Value, json};

use super::Release;
use crate::deploy::{manual, openssl, text, yaml};

pub(super) fn external_secrets(release: &Release) {
    let [store, secret] = [0, 1].map(|index| manifest("External Secrets Operator", index));
    let provider = &store["spec"]["provider"]["vault"];
    let auth = &provider["auth"]["kubernetes"];
    let account = &auth["serviceAccountRef"];
    let jwt = release.kube.token("shop", text(&account["name"]), account["audiences"][0].as_str());
    let client = release.login(text(&auth["role"]), &jwt);
    let token = &client.get("auth/token/lookup-self")["data"];
    assert!(
        token["type"] == "service" && token["ttl"].is_u64() && token["expire_time"].is_string()
    );

    let wanted = &secret["spec"]["data"][0]["remoteRef"];
    let path = format!("{}/data/{}", text(&provider["path"]), text(&wanted["key"]));
    assert_eq!(client.get(&path)["data"]["data"][text(&wanted["property"])], "correct-horse");
    let forwarded =
        client.send_raw("GET", &path, &[("x-vault-inconsistent", "forward-active-node")], b"");
    assert_eq!(forwarded.unwrap().status, 200);
    assert_eq!(client.get("secret/metadata/shop?list=true")["data"]["keys"], json!(["database"]));

    let (metadata, owner) =
        ("secret/metadata/shop/pushed", json!({"managed-by": "external-secrets"}));
    assert_eq!(client.request("GET", metadata, Value::Null).0, 404);
    release.admin.ok("PUT", metadata, json!({"custom_metadata": owner}));
    release.admin.ok("PUT", "secret/data/shop/pushed", json!({"data": {"a": "b"}}));
    assert_eq!(client.get(metadata)["data"]["custom_metadata"], owner);

    client.ok("PUT", "auth/token/revoke-self", Value::Null);
    assert_eq!(client.request("GET", &path, Value::Null).0, 403);
}

pub(super) fn csi_provider(release: &Release) {
    let parameters = &manifest("Secrets Store CSI driver", 0)["spec"]["parameters"];
    let jwt = release.kube.token("shop", "default", parameters["audience"].as_str());
    let client = release.login(text(&parameters["roleName"]), &jwt);
    let object = &yaml(text(&parameters["objects"]))[0];
    for query in ["", "?version=1"] {
        let secret = client.get(&format!("{}{query}", text(&object["secretPath"])));
        assert_eq!(secret["data"]["data"][text(&object["secretKey"])], "correct-horse");
    }
}

pub(super) fn cert_manager(release: &Release) {
    let kube = &release.kube;
    release.follow("use/orchestrators#cert-manager");
    let issuer = manifest("cert-manager", 0);
    let auth = &issuer["spec"]["vault"]["auth"]["kubernetes"];
    let account = text(&auth["serviceAccountRef"]["name"]);
    kube.create_account("shop", account);
    let audience = format!("vault://shop/{}", text(&issuer["metadata"]["name"]));
    let client = release.login(text(&auth["role"]), &kube.token("shop", account, Some(&audience)));
    assert!([200, 429, 472, 473].contains(&client.request("GET", "sys/health", Value::Null).0));

    let request = "req -new -newkey rsa:2048 -nodes -keyout web.key -subj / \
        -addext subjectAltName=DNS:web.shop.svc";
    let body = json!({
        "csr": openssl(&kube.file(""), request),
        "common_name": "", "alt_names": "web.shop.svc", "ip_sans": "", "uri_sans": "",
        "ttl": "2160h0m0s", "exclude_cn_from_sans": "true",
    });
    let signed = &client.post(text(&issuer["spec"]["vault"]["path"]), body)["data"];
    assert_eq!(signed["ca_chain"], json!([signed["issuing_ca"]]));
    for field in ["certificate", "issuing_ca"] {
        std::fs::write(kube.file(field), text(&signed[field])).unwrap();
    }
    openssl(&kube.file(""), "verify -CAfile issuing_ca -verify_hostname web.shop.svc certificate");
}

fn manifest(heading: &str, index: usize) -> Value {
    yaml(&manual::blocks(&format!("use/orchestrators#{heading}"), "yaml")[index])
}
