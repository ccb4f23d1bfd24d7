//! The client's side of SOCKS 5 (RFC 1928), with password authentication (RFC 1929).

use std::io;
use std::net::IpAddr;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::Proxy;

impl Proxy {
    /// Turns `stream`, a connection to this SOCKS proxy, into one to `host`. The proxy resolves it.
    ///
    /// # Errors
    /// The proxy refused the login or the connection, or does not use SOCKS 5.
    pub async fn socks_connect(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        host: &str,
        port: u16,
    ) -> io::Result<()> {
        let methods: &[u8] =
            if self.login.is_some() { &[ANONYMOUS, PASSWORD] } else { &[ANONYMOUS] };
        match (exchange(stream, &[&[VERSION], &counted(methods)?]).await?, &self.login) {
            ([VERSION, ANONYMOUS], _) => {}
            ([VERSION, PASSWORD], Some([username, password])) => {
                let (username, password) = (counted(username)?, counted(password)?);
                let [_, status] = exchange(stream, &[&[1], &username, &password]).await?;
                if status != 0 {
                    return Err(io::Error::other("the SOCKS proxy refused the login"));
                }
            }
            ([VERSION, _], _) => return Err(io::Error::other("the SOCKS proxy requires a login")),
            _ => return Err(io::Error::other("the proxy does not use SOCKS 5")),
        }
        let (kind, target) = match host.parse() {
            Ok(IpAddr::V4(address)) => (IPV4, address.octets().to_vec()),
            Ok(IpAddr::V6(address)) => (IPV6, address.octets().to_vec()),
            Err(_) => (NAME, counted(host.as_bytes())?),
        };
        let (head, port) = ([VERSION, CONNECT, 0, kind], port.to_be_bytes());
        let [_, status, _, kind] = exchange(stream, &[&head, &target, &port]).await?;
        let address_bytes = match (status, kind) {
            (0, IPV4) => 4,
            (0, IPV6) => 16,
            (0, NAME) => stream.read_u8().await?.into(),
            _ => {
                return Err(io::Error::other(format!(
                    "the SOCKS proxy replied with code {status}"
                )));
            }
        };
        // The reply ends with the proxy's own address and port.
        stream.read_exact(&mut vec![0; address_bytes + 2]).await.map(drop)
    }
}

async fn exchange<const N: usize>(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    request: &[&[u8]],
) -> io::Result<[u8; N]> {
    stream.write_all(&request.concat()).await?;
    stream.flush().await?;
    let mut reply = [0; N];
    stream.read_exact(&mut reply).await?;
    Ok(reply)
}

/// Prefixes a field with its length.
fn counted(field: &[u8]) -> io::Result<Vec<u8>> {
    let too_long = |_| io::Error::other("SOCKS limits names and passwords to 255 bytes");
    Ok([&[u8::try_from(field.len()).map_err(too_long)?], field].concat())
}

const VERSION: u8 = 5;
const CONNECT: u8 = 1;
const ANONYMOUS: u8 = 0;
const PASSWORD: u8 = 2;
const IPV4: u8 = 1;
const NAME: u8 = 3;
const IPV6: u8 = 4;
