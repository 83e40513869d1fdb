//! Encodes lines for Fluentd's forward protocol, in its message mode: `[tag, time, record, options]` in MessagePack.

use std::collections::BTreeMap;
use std::io::{self, Read};

use jiff::Timestamp;
use rmp::{decode, encode};

use super::super::collector::FluentdFormat;
use super::ForwardedLine;
use super::outbox::Message;

/// The extension type of a time with nanoseconds.
const EVENT_TIME: i8 = 0;

/// Encodes a line. `run` makes the ids of long lines unique among all containers.
pub(super) fn encode(
    fields: &BTreeMap<String, String>,
    format: &FluentdFormat,
    run: &str,
    line: &ForwardedLine<'_>,
) -> io::Result<Message> {
    let ack = format.request_ack.then(|| hoist_toolbox::hex(&hoist_toolbox::random::<16>()));
    let options = ack.iter().map(|id| ("chunk", id.clone())).collect();

    let mut out = Vec::new();
    encode::write_array_len(&mut out, 4)?;
    encode::write_str(&mut out, &format.tag)?;
    write_time(&mut out, line.time, format.sub_second)?;
    write_map(&mut out, &record(fields, run, line))?;
    write_map(&mut out, &options)?;
    Ok(Message { packets: vec![out], ack })
}

/// Reads the collector's response, which must be `{"ack": id}`.
pub(super) fn read_ack(connection: &mut impl Read, id: &str) -> io::Result<()> {
    let missing = || io::Error::other("the collector has not acknowledged the message");
    if decode::read_map_len(connection).ok() != Some(1) {
        return Err(missing());
    }

    let mut buffer = [0; 64];
    for expected in ["ack", id] {
        if decode::read_str(connection, &mut buffer).ok() != Some(expected) {
            return Err(missing());
        }
    }
    Ok(())
}

fn record<'a>(fields: &'a BTreeMap<String, String>, run: &str, line: &ForwardedLine<'_>) -> BTreeMap<&'a str, String> {
    let source = if line.error { "stderr" } else { "stdout" };
    let mut record = BTreeMap::from([("source", source.to_owned())]);
    record.extend(fields.iter().map(|(name, value)| (name.as_str(), value.clone())));
    record.insert("log", String::from_utf8_lossy(line.text).into_owned());

    if let Some(part) = &line.part {
        record.insert("partial_message", "true".to_owned());
        record.insert("partial_id", format!("{run}-{source}-{}", part.id));
        record.insert("partial_ordinal", part.ordinal.to_string());
        record.insert("partial_last", part.last.to_string());
    }
    record
}

fn write_time(out: &mut Vec<u8>, time: Timestamp, sub_second: bool) -> io::Result<()> {
    let seconds = u32::try_from(time.as_second()).map_err(io::Error::other)?;
    if sub_second {
        encode::write_ext_meta(out, 8, EVENT_TIME)?;
        out.extend(seconds.to_be_bytes());
        out.extend(time.subsec_nanosecond().to_be_bytes());
    } else {
        encode::write_u32(out, seconds)?;
    }
    Ok(())
}

fn write_map(out: &mut Vec<u8>, map: &BTreeMap<&str, String>) -> io::Result<()> {
    encode::write_map_len(out, u32::try_from(map.len()).map_err(io::Error::other)?)?;
    for (name, value) in map {
        encode::write_str(out, name)?;
        encode::write_str(out, value)?;
    }
    Ok(())
}
