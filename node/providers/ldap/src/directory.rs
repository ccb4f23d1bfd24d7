//! A mount's access to its directory: failover, the bind account and password changes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use conclave_mount::{Context, EngineError, Network};
use conclave_ports::Ports;
use conclave_provider::{Secret, require};
use tokio::net::TcpStream;

use crate::client::{Attribute, Change, Client, Edit, Error, Filter, Scope};
use crate::connection::{Connection, Server, servers};
use crate::root;

pub(crate) struct Directory {
    pub(crate) settings: Connection,
    /// The password of an unfinished root rotation, which the directory may already have.
    next_bindpass: Option<Secret>,
    network: Arc<dyn Network>,
    ports: Ports,
}

impl Directory {
    pub(crate) fn open(cx: &mut Context<'_>, settings: &Connection) -> Result<Self, EngineError> {
        Ok(Self {
            settings: settings.clone(),
            next_bindpass: cx.load(root::NEXT_PASSWORD)?,
            network: cx.network().clone(),
            ports: cx.ports().clone(),
        })
    }

    /// Connects to the first server that responds, and binds as the mount's account if it has one.
    /// A failure is never a [refusal](Error::is_refusal).
    pub(crate) async fn connect(&self) -> Result<Client, Error> {
        let servers = servers("url", &self.settings.url).map_err(Error::other)?;
        let mut failure = Error::other("'url' has no address");
        for (index, server) in servers.iter().enumerate() {
            match self.connect_to(server, index + 1 == servers.len()).await {
                Ok(client) => return Ok(client),
                Err(error) if error.is(&[Error::INVALID_CREDENTIALS]) => {
                    return Err(Error::other(format!("cannot bind as 'binddn': {error}")));
                }
                Err(error) => failure = Error::other(format!("{}: {error}", server.host)),
            }
        }
        Err(failure)
    }

    /// Binds as the mount's account, if it has one.
    pub(crate) async fn bind(&self, client: &mut Client) -> Result<(), Error> {
        if !self.settings.has_account() {
            return Ok(());
        }
        let name = self.settings.bind_name();
        match (client.bind(&name, &self.settings.bindpass.0).await, &self.next_bindpass) {
            (Err(error), Some(next)) if error.is_refusal() => client.bind(&name, next).await,
            (outcome, _) => outcome,
        }
    }

    /// The DN of the one entry below `userdn` whose `attribute` is `name`.
    pub(crate) async fn find(
        &self,
        client: &mut Client,
        attribute: &str,
        name: &str,
    ) -> Result<String, EngineError> {
        let (base, filter) = (&self.settings.userdn, Filter::equal(attribute, name));
        require!(!base.is_empty(), "configure 'userdn' to search for {name:?}");
        let mut found = client.search(base, Scope::Subtree, &filter, "1.1").await?;
        let count = found.len();
        require!(
            count == 1,
            "{count} entries below 'userdn' have {attribute} {name:?}; expected 1"
        );
        Ok(found.remove(0).dn)
    }

    /// The DN of the mount's account, as the directory spells it.
    pub(crate) async fn own_dn(&self, client: &mut Client) -> Result<String, EngineError> {
        let name = self.settings.bind_name();
        if name.contains('=') {
            return Ok(client.read(&name, "1.1").await?.map_or(name, |entry| entry.dn));
        }
        let attribute = if name.contains('@') { "userPrincipalName" } else { "sAMAccountName" };
        self.find(client, attribute, name.rsplit('\\').next().unwrap_or_default()).await
    }

    pub(crate) async fn set_password(
        &self,
        client: &mut Client,
        dn: &str,
        password: &str,
    ) -> Result<(), Error> {
        if self.settings.schema == "openldap" {
            match client.modify_password(dn, password).await {
                // Some servers lack that operation, or allow it only over TLS.
                Err(e) if e.is(&[Error::PROTOCOL, Error::TLS_REQUIRED, Error::UNWILLING]) => {}
                outcome => return outcome,
            }
        }
        client.change(dn, &password_change(&self.settings, password)).await
    }

    /// Like [`Directory::set_password`], but succeeds if an earlier attempt has set the password and
    /// the directory refuses to reuse it. A refusal costs the account one failed bind.
    pub(crate) async fn ensure_password(
        &self,
        mut client: Client,
        dn: &str,
        password: &str,
    ) -> Result<(), Error> {
        match self.set_password(&mut client, dn, password).await {
            Err(refusal) if refusal.is_refusal() => {
                let bound = client.bind(dn, password).await;
                bound.map_err(|error| if error.is_refusal() { refusal } else { error })
            }
            outcome => outcome,
        }
    }

    async fn connect_to(&self, server: &Server, is_last: bool) -> Result<Client, Error> {
        let addresses = self.network.resolve(&server.host, server.port).await;
        let addresses = addresses.map_err(Error::other)?;
        let mut failure = Error::other("the name has no address");
        for (index, address) in addresses.iter().enumerate() {
            let mut limit = self.settings.connection_timeout.duration();
            if !is_last || index + 1 < addresses.len() {
                limit = limit.min(FAILOVER_DELAY);
            }
            failure = match self.ports.within(limit, Box::pin(self.dial(server, *address))).await {
                Ok(Err(error)) if !error.is_refusal() => error,
                Ok(outcome) => return outcome,
                Err(_) => Error::other(format!("timed out after {limit:?}")),
            };
        }
        Err(failure)
    }

    async fn dial(&self, server: &Server, address: SocketAddr) -> Result<Client, Error> {
        let settings = &self.settings;
        let reservation = self.network.reserve().await.map_err(Error::other)?;
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let mut client = Client::new(
            stream,
            reservation,
            self.ports.clone(),
            settings.request_timeout.duration(),
        );
        client.dereference = settings.dereference();
        if settings.starttls && !server.is_ldaps {
            client.start_tls().await?;
        }
        if settings.starttls || server.is_ldaps {
            client = client.encrypt(settings.tls().map_err(Error::other)?, &server.host).await?;
        }
        self.bind(&mut client).await?;
        Ok(client)
    }
}

pub(crate) fn password_change(settings: &Connection, password: &str) -> Change {
    let replace = |name: &str, value: Vec<u8>| {
        (Edit::Replace, Attribute { name: name.to_owned(), values: vec![value] })
    };
    Change::Modify(match settings.schema.as_str() {
        // MS-ADTS 3.1.1.3.1.5.1: the password in quotes, as UTF-16LE.
        "ad" => {
            let units = ["\"", password, "\""].into_iter().flat_map(str::encode_utf16);
            vec![replace("unicodePwd", units.flat_map(u16::to_le_bytes).collect())]
        }
        "racf" => {
            let is_phrase = settings.credential_type == "phrase";
            let name = if is_phrase { "racfPassPhrase" } else { "racfPassword" };
            vec![replace(name, password.into()), replace("racfAttributes", "noexpired".into())]
        }
        _ => vec![replace("userPassword", password.into())],
    })
}

/// How long an address may take if another follows it. A job must get past several in its time limit.
const FAILOVER_DELAY: Duration = Duration::from_secs(4);
