//! A stub resolver for what the system's cannot do: TXT records, and a chosen name server.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use conclave_ports::Ports;
use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

use crate::transport::Failure;

/// Asks recursive name servers in turn. Returns the answer section, which ends any CNAME chain.
pub(crate) async fn query(
    ports: &Ports,
    servers: &[SocketAddr],
    name: &str,
    kind: RecordType,
) -> Result<Vec<RData>, Failure> {
    let mut name = Name::from_ascii(name)?;
    name.set_fqdn(true);
    let mut request =
        Message::new(u16::from_be_bytes(ports.random()), MessageType::Query, OpCode::Query);
    request.metadata.recursion_desired = true;
    request.add_query(Query::query(name, kind));
    let mut failure = Failure::from("no name server is configured");
    for server in servers.iter().cycle().take(ATTEMPTS_MAX) {
        failure = match ports.within(ATTEMPT_TIME_MAX, exchange(*server, &request)).await {
            Ok(Ok(response)) => match response.metadata.response_code {
                ResponseCode::NoError | ResponseCode::NXDomain => {
                    return Ok(response.answers.into_iter().map(|record| record.data).collect());
                }
                code => format!("the name server responded: {code}").into(),
            },
            Ok(Err(error)) => error,
            Err(_) => "the name server timed out".into(),
        };
    }
    Err(failure)
}

/// The name servers in `/etc/resolv.conf`.
pub(crate) fn system_servers() -> Vec<SocketAddr> {
    let text = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    let addresses = text.lines().filter_map(|line| {
        line.strip_prefix("nameserver")?.split_whitespace().next()?.parse().ok()
    });
    addresses.map(|address| SocketAddr::new(address, 53)).collect()
}

async fn exchange(server: SocketAddr, request: &Message) -> Result<Message, Failure> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let (socket, encoded) = (UdpSocket::bind((any, 0)).await?, request.to_vec()?);
    socket.connect(server).await?;
    socket.send(&encoded).await?;
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    let length = socket.recv(&mut buffer).await?;
    let response = match parse(&buffer[..length]) {
        Ok(response) if !response.metadata.truncation => response,
        _ => {
            let mut stream = TcpStream::connect(server).await?;
            let length = u16::try_from(encoded.len())?.to_be_bytes();
            stream.write_all(&[&length[..], &encoded].concat()).await?;
            buffer.resize(stream.read_u16().await?.into(), 0);
            stream.read_exact(&mut buffer).await?;
            parse(&buffer)?
        }
    };
    if response.metadata.id != request.metadata.id || response.queries != request.queries {
        return Err("the name server responded to another query".into());
    }
    Ok(response)
}

/// Each record's name can lead through thousands of compression pointers, so records are counted first.
fn parse(response: &[u8]) -> Result<Message, Failure> {
    let counts = response.get(4..12).unwrap_or_default().as_chunks().0;
    let records: usize = counts.iter().map(|count| usize::from(u16::from_be_bytes(*count))).sum();
    if records > RECORDS_MAX {
        return Err(format!("the response has more than {RECORDS_MAX} records").into());
    }
    Ok(Message::from_vec(response)?)
}

const RECORDS_MAX: usize = 256;
const ATTEMPTS_MAX: usize = 3;
const ATTEMPT_TIME_MAX: Duration = Duration::from_secs(3);
const DATAGRAM_BYTES_MAX: usize = 4096;
