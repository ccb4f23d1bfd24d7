//! Login methods and the token source.

use conclave_sdk::{Error, Login, Operation, TokenSource};
use serde_json::{Value, json};

use crate::live::{approle, soon, start};

#[tokio::test]
async fn a_wrapped_secret_id_is_checked_once_and_serves_later_logins() -> Result<(), Error> {
    let (cluster, client) = start().await;
    approle(&cluster);
    let path = "auth/approle/role/app/secret-id";
    let wrapped = client.logical().with_wrap_ttl("1h")?.call(Operation::Write, path, None).await?;
    let wrapped: Value = serde_json::from_slice(&wrapped.wrap_info.unwrap()).unwrap();
    let file = cluster.directory().join("secret-id");
    let login = |path| {
        std::fs::write(&file, format!("\u{feff}{}\r\n", wrapped["token"].as_str().unwrap()))
            .unwrap();
        let file = ("secret_id_file_path", file.to_str().unwrap());
        Login::from_pairs(
            "approle",
            &[("role_id", "app"), file, ("secret_id_response_wrapping_path", path)],
        )
    };
    let error = client.login(&mut login("auth/approle/role/other/secret-id")?).await.unwrap_err();
    assert!(error.to_string().contains("creation path"), "{error}");

    let mut source = TokenSource::start(&client, login(path)?);
    let first = soon(source.changed()).await?;
    assert!(first.is_new && !file.exists());

    // After a revocation, the source logs in again.
    cluster.api().post("auth/approle/role/app", json!({"token_explicit_max_ttl": 2}));
    cluster.api().post("auth/token/revoke-accessor", json!({"accessor": first.accessor}));
    source.check();
    let second = soon(source.changed()).await?;
    assert_ne!(second.accessor, first.accessor);

    // It does so too when the token nears its maximum TTL.
    cluster.api().post("auth/approle/role/app", json!({"token_explicit_max_ttl": "1h"}));
    while soon(source.changed()).await?.ttl.as_secs() <= 2 {}
    assert!(source.client().await?.read("auth/token/lookup-self").await?.is_some());
    Ok(())
}

#[tokio::test]
async fn a_failed_login_is_reported_and_retried() -> Result<(), Error> {
    let (cluster, client) = start().await;
    cluster.api().post("sys/auth/people", json!({"type": "userpass"}));
    cluster.api().post("auth/people/users/ada", json!({"password": " spaces "}));
    let ada =
        client.login(&mut Login::userpass("ada", " spaces ")?.with_mount("auth/people/")).await?;

    let file = cluster.directory().join("token");
    let login = Login::from_pairs("token_file", &[("token_file_path", file.to_str().unwrap())])?;
    let mut source = TokenSource::start(&client, login);
    assert!(source.client().await.unwrap_err().to_string().contains("cannot read"));
    std::fs::write(&file, ada.token.expose()).unwrap();
    soon(async { while source.changed().await.is_err() {} }).await;
    let auth = source.auth().await?;
    assert!(auth.accessor == ada.accessor && !auth.is_new && file.exists());
    assert!(!format!("{source:?} {auth:?}").contains(ada.token.expose()));
    Ok(())
}
