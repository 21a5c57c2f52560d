//! Queries one name server for one name. The functions here have no overall timeout, so the caller
//! must set one.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use hickory_proto::op::{Message, MessageType, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{interval, timeout};

const RESEND_INTERVAL: Duration = Duration::from_millis(700);

/// How long to wait for the second address family once the first has returned addresses. Some
/// servers and firewalls drop the queries for one family (RFC 4074).
const OTHER_FAMILY_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Transport {
    /// UDP, with a retry over TCP if the answer is truncated.
    Udp,
    Tcp,
}

/// Queries the A and AAAA records of `name`. Returns an empty list if the server answers that the
/// name has no address.
pub(super) async fn addresses(
    server: SocketAddr,
    name: &Name,
    transport: Transport,
) -> io::Result<Vec<IpAddr>> {
    let query_type = |record_type| {
        query_address_records(server, Query::query(name.clone(), record_type), transport)
    };
    let (ipv4, ipv6) = (
        pin!(query_type(RecordType::A)),
        pin!(query_type(RecordType::AAAA)),
    );
    let (Either::Left((first, other)) | Either::Right((first, other))) =
        select(ipv4, ipv6).await;
    match first {
        Ok(mut found) if !found.is_empty() => {
            if let Ok(Ok(more)) = timeout(OTHER_FAMILY_TIMEOUT, other).await {
                found.extend(more);
            }
            Ok(found)
        }
        _ => match other.await? {
            found if found.is_empty() => first,
            found => Ok(found),
        },
    }
}

async fn query_address_records(
    server: SocketAddr,
    query: Query,
    transport: Transport,
) -> io::Result<Vec<IpAddr>> {
    let mut request = Message::query();
    request.metadata.recursion_desired = true;
    request.add_query(query);
    let response = match transport {
        Transport::Tcp => exchange_over_tcp(server, &request).await?,
        Transport::Udp => match exchange_over_udp(server, &request).await? {
            response if response.metadata.truncation => {
                exchange_over_tcp(server, &request).await?
            }
            response => response,
        },
    };
    match response.metadata.response_code {
        // A recursive server has already followed any CNAME, so only the address records matter.
        ResponseCode::NoError | ResponseCode::NXDomain => Ok(response
            .answers
            .iter()
            .filter_map(|record| record.data.ip_addr())
            .collect()),
        code => Err(io::Error::other(code.to_string())),
    }
}

/// Sends the request over UDP, and resends it until a matching response arrives. The socket is
/// connected, so that a closed port causes an error at once.
async fn exchange_over_udp(server: SocketAddr, request: &Message) -> io::Result<Message> {
    let any: IpAddr = if server.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    let bytes = request.to_vec().map_err(io::Error::other)?;
    let (mut buffer, mut resend) = (vec![0; 4096], interval(RESEND_INTERVAL));
    loop {
        tokio::select! {
            _ = resend.tick() => {
                socket.send(&bytes).await?;
            }
            length = socket.recv(&mut buffer) => {
                if let Some(response) = parse_response(request, &buffer[..length?]) {
                    return Ok(response);
                }
            }
        }
    }
}

async fn exchange_over_tcp(server: SocketAddr, request: &Message) -> io::Result<Message> {
    let bytes = request.to_vec().map_err(io::Error::other)?;
    let length = u16::try_from(bytes.len()).map_err(io::Error::other)?;
    let mut stream = TcpStream::connect(server).await?;
    stream
        .write_all(&[&length.to_be_bytes()[..], &bytes].concat())
        .await?;
    let mut buffer = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut buffer).await?;
    parse_response(request, &buffer).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

fn parse_response(request: &Message, bytes: &[u8]) -> Option<Message> {
    Message::from_vec(bytes).ok().filter(|response| {
        response.metadata.message_type == MessageType::Response
            && response.metadata.id == request.metadata.id
            && response.queries == request.queries
    })
}
