//! Encodes lines in the Graylog Extended Log Format, version 1.1.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::{self, Read};

use flate2::Compression;
use flate2::bufread::{GzEncoder, ZlibEncoder};
use serde::Serialize;

use super::super::collector::{CollectorAddress, CollectorSettings, GelfCompression, GelfFormat};
use super::ForwardedLine;
use super::outbox::Message;

/// Fits into an Ethernet frame, also with IPv6.
const MAX_DATAGRAM_BYTES: usize = 1420;
const CHUNK_MAGIC: [u8; 2] = [0x1e, 0x0f];
const CHUNK_HEADER_BYTES: usize = 12;
const MAX_CHUNKS: u8 = 128;
const LEVEL_ERROR: u8 = 3;
const LEVEL_INFO: u8 = 6;

#[derive(Serialize)]
struct Record<'a> {
    version: &'static str,
    short_message: Cow<'a, str>,
    timestamp: f64,
    level: u8,
    #[serde(flatten)]
    fields: &'a BTreeMap<String, String>,
}

pub(super) fn encode(
    settings: &CollectorSettings,
    format: GelfFormat,
    line: &ForwardedLine<'_>,
) -> io::Result<Message> {
    let mut json = serde_json::to_vec(&Record {
        version: "1.1",
        short_message: String::from_utf8_lossy(line.text),
        timestamp: line.time.as_millisecond() as f64 / 1000.0,
        level: if line.error { LEVEL_ERROR } else { LEVEL_INFO },
        fields: &settings.fields,
    })?;

    let packets = if let CollectorAddress::Udp(_) = settings.address {
        datagrams(compress(json, format)?)?
    } else {
        json.push(0);
        vec![json]
    };
    Ok(Message { packets, ack: None })
}

fn compress(json: Vec<u8>, format: GelfFormat) -> io::Result<Vec<u8>> {
    let level = Compression::new(format.level);
    let mut compressed = Vec::new();
    match format.compression {
        GelfCompression::Gzip => GzEncoder::new(json.as_slice(), level).read_to_end(&mut compressed)?,
        GelfCompression::Zlib => ZlibEncoder::new(json.as_slice(), level).read_to_end(&mut compressed)?,
        GelfCompression::None => return Ok(json),
    };
    Ok(compressed)
}

fn datagrams(message: Vec<u8>) -> io::Result<Vec<Vec<u8>>> {
    if message.len() <= MAX_DATAGRAM_BYTES {
        return Ok(vec![message]);
    }

    let chunks = message.chunks(MAX_DATAGRAM_BYTES - CHUNK_HEADER_BYTES);
    let count = u8::try_from(chunks.len()).ok().filter(|count| *count <= MAX_CHUNKS);
    let count = count.ok_or_else(|| io::Error::other("the message is too long for GELF over UDP"))?;

    let id = hoist_toolbox::random::<8>();
    Ok(chunks.zip(0..count).map(|(chunk, number)| [&CHUNK_MAGIC[..], &id, &[number, count], chunk].concat()).collect())
}
