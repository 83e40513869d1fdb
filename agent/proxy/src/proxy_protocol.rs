//! Reads the header with which a load balancer names its client (versions 1 and 2 of the PROXY protocol).

use std::{
    io::{self, Cursor},
    net::IpAddr,
};

use ppp::{PartialResult, v1, v2};
use tokio::{io::AsyncReadExt, net::TcpStream};

use crate::client_stream::ByteStream;

const TEXT_PREFIX: &[u8] = b"PROXY ";
const MAX_TEXT_BYTES: usize = 107;

#[derive(Debug, Default, PartialEq)]
struct ProxyHeader {
    length: usize,
    client: Option<IpAddr>,
}

/// Returns the client, and the stream behind the header. Health checks often come without a header, or without a client.
pub(crate) async fn read_header(stream: TcpStream) -> io::Result<(Option<IpAddr>, Box<dyn ByteStream>)> {
    let (mut reader, writer) = stream.into_split();
    let mut received = Vec::with_capacity(MAX_TEXT_BYTES);
    let header = loop {
        if reader.read_buf(&mut received).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if let Some(header) = parse(&received)? {
            break header;
        }
    };

    let reader = Cursor::new(received.split_off(header.length)).chain(reader);
    Ok((header.client.map(|client| client.to_canonical()), Box::new(tokio::io::join(reader, writer))))
}

/// Returns `None` if more bytes are needed.
fn parse(bytes: &[u8]) -> io::Result<Option<ProxyHeader>> {
    let may_begin_with = |prefix: &[u8]| bytes.starts_with(prefix) || prefix.starts_with(bytes);
    if may_begin_with(TEXT_PREFIX) {
        parse_text(bytes)
    } else if may_begin_with(v2::PROTOCOL_PREFIX) {
        parse_binary(bytes)
    } else {
        Ok(Some(ProxyHeader::default()))
    }
}

fn parse_text(bytes: &[u8]) -> io::Result<Option<ProxyHeader>> {
    if bytes.len() < MAX_TEXT_BYTES && !bytes.contains(&b'\n') {
        return Ok(None);
    }

    let line = bytes.split_inclusive(|byte| *byte == b'\n').next().filter(|line| line.ends_with(b"\r\n"));
    let line = line.ok_or(io::ErrorKind::InvalidData)?;
    let client = match v1::Header::try_from(line).map_err(io::Error::other)?.addresses {
        v1::Addresses::Tcp4(addresses) => Some(addresses.source_address.into()),
        v1::Addresses::Tcp6(addresses) => Some(addresses.source_address.into()),
        v1::Addresses::Unknown => None,
    };
    Ok(Some(ProxyHeader { length: line.len(), client }))
}

fn parse_binary(bytes: &[u8]) -> io::Result<Option<ProxyHeader>> {
    let parsed = v2::Header::try_from(bytes);
    if parsed.is_incomplete() {
        return Ok(None);
    }

    let header = parsed.map_err(io::Error::other)?;
    let client = match (header.command, header.addresses) {
        (v2::Command::Proxy, v2::Addresses::IPv4(addresses)) => Some(addresses.source_address.into()),
        (v2::Command::Proxy, v2::Addresses::IPv6(addresses)) => Some(addresses.source_address.into()),
        _ => None,
    };
    Ok(Some(ProxyHeader { length: header.len(), client }))
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, sample::Index};

    use super::*;

    const HEADERS: [&[u8]; 2] = [
        b"PROXY TCP4 192.0.2.1 10.0.0.1 5000 80\r\n",
        b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x01\x0a\0\0\x01\x13\x88\0\x50",
    ];

    #[test]
    fn a_header_may_come_in_pieces_or_not_at_all() {
        for header in HEADERS {
            assert!((1..header.len()).all(|length| parse(&header[..length]).unwrap().is_none()));
            let expected = ProxyHeader { length: header.len(), client: "192.0.2.1".parse().ok() };
            assert_eq!(parse(&[header, b"GET /"].concat()).unwrap(), Some(expected));
        }
        assert_eq!(parse(b"PROPFIND /").unwrap(), Some(ProxyHeader::default()));
        assert!(parse(b"PROXY TCP4 nobody\r\n").is_err());
    }

    proptest! {
        #[test]
        fn a_damaged_header_ends_within_what_was_received(version in 0..2_usize, at: Index, byte: u8, rest: Vec<u8>) {
            let mut bytes = HEADERS[version].to_vec();
            *at.get_mut(&mut bytes) = byte;
            bytes.extend(rest);
            prop_assert!(parse(&bytes).ok().flatten().is_none_or(|header| header.length <= bytes.len()));
        }
    }
}
