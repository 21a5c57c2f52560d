//! A proxy that stands in for Amazon S3's check of signed headers, which moto and rclone lack.
//!
//! Signature Version 4 requires that `Host`, `Content-MD5` and every `x-amz-*` header are signed.
//! If one is not, Amazon responds with 403 and `HeadersNotSigned`. The signature itself is verified
//! by the server behind this proxy.

use std::net::SocketAddr;

use tokio::io::{self, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// Forwards requests to `server` if all required headers are signed, and rejects the others.
/// Dropping the future closes all connections.
pub(crate) async fn proxy(listener: TcpListener, server: SocketAddr) {
    let mut connections = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        connections.spawn(forward(client, server));
    }
}

async fn forward(mut client: TcpStream, server: SocketAddr) -> io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();
    let mut from_client = BufReader::with_capacity(256 << 10, from_client);
    let first_unsigned = async {
        loop {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                if from_client.read_line(&mut head).await? == 0 {
                    return Err(io::Error::from(io::ErrorKind::UnexpectedEof));
                }
            }
            let unsigned = unsigned_headers(&head);
            let length = headers(&head)
                .find(|(name, _)| name == "content-length")
                .map_or(0, |(_, value)| value.parse().unwrap());
            let mut body = (&mut from_client).take(length);
            if !unsigned.is_empty() {
                io::copy_buf(&mut body, &mut io::sink()).await?;
                return Ok(unsigned.join(", "));
            }
            to_server.write_all(head.as_bytes()).await?;
            io::copy_buf(&mut body, &mut to_server).await?;
        }
    };
    let unsigned = tokio::select! {
        unsigned = first_unsigned => unsigned?,
        closed = io::copy(&mut from_server, &mut to_client) => return closed.map(drop),
    };
    let body = format!(
        "<Error><Code>AccessDenied</Code><Message>Unsigned headers: {unsigned}</Message>\
         <HeadersNotSigned>{unsigned}</HeadersNotSigned></Error>"
    );
    let response = format!(
        "HTTP/1.1 403 Forbidden\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
        body.len()
    );
    to_client.write_all(response.as_bytes()).await
}

/// Returns the headers of an HTTP request head, with their names in lower case.
fn headers(head: &str) -> impl Iterator<Item = (String, &str)> {
    head.lines()
        .skip(1)
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| (name.to_ascii_lowercase(), value.trim()))
}

fn unsigned_headers(head: &str) -> Vec<String> {
    let signed: Vec<&str> = head
        .split_once("SignedHeaders=")
        .and_then(|(_, rest)| rest.split(',').next())
        .map(|names| names.split(';').collect())
        .unwrap_or_default();
    headers(head)
        .map(|(name, _)| name)
        .filter(|name| {
            name == "host" || name == "content-md5" || name.starts_with("x-amz-")
        })
        .filter(|name| !signed.contains(&name.as_str()))
        .collect()
}

#[test]
fn unsigned_checksums_and_amazon_headers_are_found() {
    let head = |signed: &str| {
        format!(
            "PUT /b/k HTTP/1.1\r\nHost: s3\r\nContent-MD5: x\r\nx-amz-date: 1\r\nUser-Agent: a\r\n\
             Authorization: AWS4-HMAC-SHA256 SignedHeaders={signed}, Signature=0\r\n\r\n"
        )
    };
    assert!(unsigned_headers(&head("content-md5;host;x-amz-date")).is_empty());
    assert_eq!(
        unsigned_headers(&head("host")),
        ["content-md5", "x-amz-date"]
    );
}
