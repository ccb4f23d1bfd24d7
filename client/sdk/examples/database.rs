//! A service that logs in with AppRole and always holds valid database credentials.
//!
//! Set `CONCLAVE_ADDR`, `ROLE_ID` and `SECRET_ID` for a role that can read `database/creds/app`,
//! then `cargo run -p conclave-sdk --example database`.

use conclave_sdk::{Client, DatabaseCredentials, Error, Login, TokenSource};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let settings = [("role_id_env", "ROLE_ID"), ("secret_id_env", "SECRET_ID")];
    let login = Login::from_pairs("approle", &settings)?;
    let source = TokenSource::start(&Client::from_env().await?, login);
    run(source, |account| println!("connecting as {}", account.username)).await
}

pub(crate) async fn run(
    mut source: TokenSource,
    connect: impl Fn(&DatabaseCredentials),
) -> Result<(), Error> {
    let mut auth = source.changed().await?;
    loop {
        let mut account = auth.client.database("database").credentials("app").await?;
        connect(&account.data);
        tokio::select! {
            _ = account.keeper.replacement_due() => {}
            // The lease ends with the previous token.
            login = source.changed() => auth = login?,
        }
    }
}
