//! The options and fields of the drivers `gelf` and `fluentd`.

use std::collections::BTreeMap;
use std::time::Duration;

use hoist_proto::unit;
use hoist_runtime::supervisor::{
    CollectorAddress, CollectorFormat, CollectorSettings, FluentdFormat, GelfCompression, GelfFormat,
};

use super::boolean;
use crate::record::ContainerRecord;

const DEFAULT_HOST: &str = "127.0.0.1";
const FLUENTD_PORT: u16 = 24224;
const GELF_TCP_RETRIES: u32 = 3;

/// Returns the default settings of `gelf`, which depend on its address.
pub(super) fn gelf(options: &BTreeMap<String, String>) -> Result<CollectorSettings, String> {
    let expected = "udp://HOST:PORT or tcp://HOST:PORT";
    let text = options.get("gelf-address").ok_or_else(|| format!("log option gelf-address is required: {expected}"))?;
    let address = match text.split_once("://") {
        Some(("udp", rest)) => host_and_port(rest, None).map(CollectorAddress::Udp),
        Some(("tcp", rest)) => host_and_port(rest, None).map(CollectorAddress::Tcp),
        _ => None,
    };
    let address = address.ok_or_else(|| format!("invalid gelf-address {text:?}: expected {expected}"))?;

    let retries = if matches!(address, CollectorAddress::Udp(_)) { 0 } else { GELF_TCP_RETRIES };
    let format = GelfFormat { compression: GelfCompression::Gzip, level: 1 };
    Ok(defaults(address, CollectorFormat::Gelf(format), retries))
}

/// Returns the default settings of `fluentd`, with its address.
pub(super) fn fluentd(options: &BTreeMap<String, String>) -> Result<CollectorSettings, String> {
    let text = options.get("fluentd-address").map_or("", String::as_str);
    let address = match text.split_once("://").unwrap_or(("tcp", text)) {
        ("tcp", rest) => host_and_port(rest, Some(FLUENTD_PORT)).map(CollectorAddress::Tcp),
        ("tls", rest) => host_and_port(rest, Some(FLUENTD_PORT)).map(CollectorAddress::Tls),
        ("unix", path) if path.starts_with('/') => Some(CollectorAddress::Unix(path.into())),
        _ => None,
    };
    let expected = "[tcp://]HOST[:PORT], tls://HOST[:PORT] or unix:///PATH";
    let address = address.ok_or_else(|| format!("invalid fluentd-address {text:?}: expected {expected}"))?;

    Ok(defaults(address, CollectorFormat::Fluentd(FluentdFormat::default()), u32::MAX))
}

fn defaults(address: CollectorAddress, format: CollectorFormat, max_retries: u32) -> CollectorSettings {
    CollectorSettings {
        address,
        format,
        fields: BTreeMap::new(),
        connects_later: false,
        blocks: false,
        max_waiting: usize::MAX,
        max_retries,
        retry_wait: Duration::from_secs(1),
        reconnect_after: None,
        write_timeout: None,
        read_timeout: None,
    }
}

/// Applies one option. Returns `false` if the driver does not have it, or an error if the value is invalid.
pub(super) fn set(settings: &mut CollectorSettings, key: &str, value: &str) -> Result<bool, String> {
    let is_udp = matches!(settings.address, CollectorAddress::Udp(_));
    match &mut settings.format {
        CollectorFormat::Gelf(format) => match key {
            "gelf-address" => {}
            "gelf-compression-type" | "gelf-compression-level" if !is_udp => return Err("it requires UDP".into()),
            "gelf-tcp-max-reconnect" | "gelf-tcp-reconnect-delay" if is_udp => return Err("it requires TCP".into()),
            "gelf-compression-type" => format.compression = compression(value)?,
            "gelf-compression-level" => format.level = level(value)?,
            "gelf-tcp-max-reconnect" => settings.max_retries = count(value)?,
            "gelf-tcp-reconnect-delay" => settings.retry_wait = Duration::from_secs(count(value)?.into()),
            _ => return Ok(false),
        },
        CollectorFormat::Fluentd(format) => match key {
            "fluentd-address" => {}
            // An empty value and a limit of zero select the default.
            _ if key.starts_with("fluentd-") && value.is_empty() => {}
            "fluentd-buffer-limit" | "fluentd-max-retries" if value == "0" => {}
            // The second name is that of Docker before version 28.
            "fluentd-async" | "fluentd-async-connect" => settings.connects_later = boolean(value)?,
            "fluentd-async-reconnect-interval" => settings.reconnect_after = duration(value)?,
            "fluentd-buffer-limit" => {
                // It counts messages, but is written like a size.
                let limit = unit::parse_bytes(value).map_err(|error| error.to_string())?;
                settings.max_waiting = usize::try_from(limit.max(1)).unwrap_or(usize::MAX);
            }
            "fluentd-max-retries" => settings.max_retries = count(value)?,
            "fluentd-retry-wait" => settings.retry_wait = duration(value)?.unwrap_or(settings.retry_wait),
            "fluentd-write-timeout" => settings.write_timeout = duration(value)?,
            "fluentd-read-timeout" => settings.read_timeout = duration(value)?,
            "fluentd-request-ack" => format.request_ack = boolean(value)?,
            "fluentd-sub-second-precision" => format.sub_second = boolean(value)?,
            _ => return Ok(false),
        },
    }
    Ok(true)
}

/// Adds the fields that describe the container. `details` are the labels and variables that the options name.
pub(super) fn describe(
    settings: &mut CollectorSettings,
    record: &ContainerRecord,
    tag: String,
    details: Vec<(String, String)>,
) {
    let mut add = |name: &str, value: String| settings.fields.insert(name.to_owned(), value);
    match &mut settings.format {
        CollectorFormat::Gelf(_) => {
            let command = [&record.effective.entrypoint[..], &record.effective.command[..]].concat();
            add("host", hoist_toolbox::host_name());
            add("_container_id", record.id.to_string());
            add("_container_name", record.name.clone());
            add("_image_id", record.image_id.clone());
            add("_image_name", record.spec.image.clone());
            add("_command", command.join(" "));
            add("_created", record.created.to_string());
            add("_tag", tag);
            for (name, value) in details {
                add(&format!("_{}", name.strip_prefix('_').unwrap_or(&name)), value);
            }
        }
        CollectorFormat::Fluentd(format) => {
            format.tag = tag;
            add("container_id", record.id.to_string());
            add("container_name", format!("/{}", record.name));
            settings.fields.extend(details);
        }
    }
}

fn host_and_port(text: &str, default_port: Option<u16>) -> Option<String> {
    let text = text.trim_end_matches('/');
    let (host, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
        Some((host, port)) => (host, port.parse().ok()?),
        None => (text, default_port?),
    };
    let host = if host.is_empty() { DEFAULT_HOST } else { host };
    (!host.contains('/')).then(|| format!("{host}:{port}"))
}

fn compression(text: &str) -> Result<GelfCompression, String> {
    match text {
        "gzip" => Ok(GelfCompression::Gzip),
        "zlib" => Ok(GelfCompression::Zlib),
        "none" => Ok(GelfCompression::None),
        _ => Err("expected gzip, zlib or none".into()),
    }
}

fn level(text: &str) -> Result<u32, String> {
    if text == "-1" {
        return Ok(flate2::Compression::default().level());
    }
    text.parse().ok().filter(|level| *level <= 9).ok_or_else(|| "expected -1 to 9".into())
}

fn count(text: &str) -> Result<u32, String> {
    text.parse().map_err(|_| "expected a number that is not negative".into())
}

/// Parses a duration, where zero means none.
fn duration(text: &str) -> Result<Option<Duration>, String> {
    let duration = unit::parse_duration(text).map_err(|error| error.to_string())?;
    Ok(Some(duration).filter(|duration| !duration.is_zero()))
}
