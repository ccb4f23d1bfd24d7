//! An LDAP client (RFC 4511) that runs one operation at a time.
//!
//! Filters and escaping come from `ldap3`. Its connection is not used, because it panics on a
//! malformed response and has no size limit, and any mount's administrator chooses the server.

mod ber;
mod change;
mod error;
mod search;

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use conclave_mount::{Reservation, redact};
use conclave_ports::Ports;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio_rustls::TlsConnector;
use zeroize::Zeroizing;

use ber::{Encoded, FIELD, Reader, SEQUENCE, constructed, integer, primitive, string};
pub(crate) use change::{Attribute, Change, Edit};
pub(crate) use error::Error;
pub(crate) use search::{Entry, Filter, Scope};

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// One connection. After an error without a result code, it must be dropped.
pub(crate) struct Client {
    /// The `derefAliases` value of searches.
    pub(crate) dereference: u8,
    /// Zero disables paging.
    pub(crate) page_size: u32,
    stream: BufReader<Box<dyn Stream>>,
    ports: Ports,
    timeout: Duration,
    message_id: u32,
    budget: Budget,
    /// Every password sent so far, which the server's messages must not repeat.
    passwords: Vec<Zeroizing<Vec<u8>>>,
}

/// What a connection may still receive.
struct Budget {
    bytes: usize,
    /// Entries, attributes and values.
    elements: usize,
    reservation: Box<dyn Reservation>,
}

impl Budget {
    fn charge(&mut self, bytes: usize, elements: usize) -> Result<(), Error> {
        self.bytes = self.bytes.checked_sub(bytes).ok_or_else(Error::too_large)?;
        self.elements = self.elements.checked_sub(elements).ok_or_else(Error::too_large)?;
        // Once for the message, and once for what is decoded from it.
        self.reservation.add_bytes(2 * bytes + elements * ELEMENT_BYTES).map_err(Error::other)
    }
}

/// The response to a successful operation.
struct Outcome {
    entries: Vec<Entry>,
    controls: Vec<u8>,
}

impl Client {
    /// `timeout` applies to each operation.
    pub(crate) fn new(
        stream: impl Stream + 'static,
        reservation: Box<dyn Reservation>,
        ports: Ports,
        timeout: Duration,
    ) -> Self {
        Self {
            dereference: 0,
            page_size: 0,
            stream: BufReader::new(Box::new(stream)),
            ports,
            timeout,
            message_id: 0,
            budget: Budget { bytes: RECEIVED_BYTES_MAX, elements: ELEMENTS_MAX, reservation },
            passwords: Vec::new(),
        }
    }

    /// Keeps `password` out of later errors.
    pub(crate) fn conceal(&mut self, password: impl AsRef<[u8]>) {
        self.passwords.push(password.as_ref().to_vec().into());
    }

    /// Requests StartTLS. [`Client::encrypt`] must follow.
    pub(crate) async fn start_tls(&mut self) -> Result<(), Error> {
        self.call(constructed(EXTENDED, &[primitive(FIELD, START_TLS)])).await
    }

    /// Runs the TLS handshake. Buffered plain text is discarded.
    pub(crate) async fn encrypt(self, tls: Arc<ClientConfig>, host: &str) -> Result<Self, Error> {
        let name = ServerName::try_from(host.to_owned()).map_err(Error::other)?;
        let stream = TlsConnector::from(tls).connect(name, self.stream.into_inner()).await?;
        Ok(Self { stream: BufReader::new(Box::new(stream)), ..self })
    }

    /// A simple bind. **With an empty password, it may succeed for any name.**
    pub(crate) async fn bind(&mut self, name: &str, password: &str) -> Result<(), Error> {
        self.conceal(password);
        self.call(constructed(BIND, &[integer(3), string(name), primitive(FIELD, password)])).await
    }

    /// The Password Modify operation (RFC 3062), which lets the server hash the password.
    pub(crate) async fn modify_password(&mut self, dn: &str, password: &str) -> Result<(), Error> {
        self.conceal(password);
        let value = constructed(SEQUENCE, &[primitive(FIELD, dn), primitive(FIELD + 2, password)]);
        let fields = [primitive(FIELD, PASSWORD_MODIFY), primitive(FIELD + 1, value)];
        self.call(constructed(EXTENDED, &fields)).await
    }

    async fn call(&mut self, operation: Encoded) -> Result<(), Error> {
        self.exchange(operation, Encoded::default()).await.map(drop)
    }

    async fn exchange(&mut self, operation: Encoded, controls: Encoded) -> Result<Outcome, Error> {
        self.message_id += 1;
        if self.message_id > OPERATIONS_MAX {
            return Err(Error::other(format!("more than {OPERATIONS_MAX} pages or operations")));
        }
        let message = constructed(SEQUENCE, &[integer(self.message_id), operation, controls]);
        let (ports, timeout) = (self.ports.clone(), self.timeout);
        let outcome = ports.within(timeout, async {
            self.stream.write_all(&message).await?;
            self.stream.flush().await?;
            self.receive().await
        });
        outcome.await.map_err(|_| Error::other(format!("timed out after {timeout:?}")))?
    }

    async fn receive(&mut self) -> Result<Outcome, Error> {
        let mut entries = Vec::new();
        loop {
            let message = ber::receive(&mut self.stream, |bytes| self.budget.charge(bytes, 0));
            let message = message.await?;
            let mut message = Reader(&message);
            if message.number(ber::INTEGER)? != self.message_id as usize {
                return Err(Error::other("the server ended the session"));
            }
            match message.any()? {
                (SEARCH_ENTRY, entry) => {
                    let left = Cell::new(self.budget.elements);
                    entries.push(Entry::decode(entry, &left)?);
                    self.budget.charge(0, 1 + self.budget.elements - left.get())?;
                }
                (SEARCH_REFERENCE, _) => {}
                (_, mut result) => {
                    let (code, _matched_dn) = (result.number(ber::ENUMERATED)?, result.text()?);
                    if code == 0 {
                        return Ok(Outcome { entries, controls: message.0.to_vec() });
                    }
                    let message = redact(&result.text()?, &self.passwords);
                    return Err(Error { code: Some(code), message });
                }
            }
        }
    }
}

/// The most that one connection receives.
const RECEIVED_BYTES_MAX: usize = 8 << 20;
const ELEMENTS_MAX: usize = 100_000;
/// The memory that a decoded element takes besides its text.
const ELEMENT_BYTES: usize = 192;
/// Ends a search whose pages never end.
const OPERATIONS_MAX: u32 = 20_000;

const BIND: u8 = 0x60;
const SEARCH_ENTRY: u8 = 0x64;
const SEARCH_REFERENCE: u8 = 0x73;
const EXTENDED: u8 = 0x77;
const START_TLS: &str = "1.3.6.1.4.1.1466.20037";
const PASSWORD_MODIFY: &str = "1.3.6.1.4.1.4203.1.11.1";
