//! Converts log drivers and their options to settings for the supervisor, which writes and forwards the lines.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use hoist_proto::spec::Logging;
use hoist_proto::unit;
use hoist_runtime::supervisor::{
    CollectorSettings, JournaldSettings, LogFileSettings, LogForwardSettings, LogForwardTarget, SyslogAddress,
    SyslogFormat, SyslogSettings, SyslogTls,
};

use crate::record::ContainerRecord;
use crate::{EngineError, Result};

mod collector;
mod tag;

/// The default rotation: bytes per file, and number of files.
const DEFAULT_MAX_LOG_BYTES: u64 = 20 << 20;
const DEFAULT_MAX_LOG_FILES: u32 = 5;
/// The default number of bytes that may wait for a server in non-blocking mode.
const DEFAULT_MAX_BUFFER_BYTES: u64 = 1 << 20;
const JOURNALD_SOCKET: &str = "/run/systemd/journal/socket";
/// Docker's other drivers, which are not supported.
const UNSUPPORTED_LOG_DRIVERS: [&str; 5] = ["awslogs", "etwlogs", "gcplogs", "logentries", "splunk"];
/// Syslog's facilities, indexed by their numbers.
const SYSLOG_FACILITIES: [&str; 24] = [
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "ftp", "", "", "",
    "", "local0", "local1", "local2", "local3", "local4", "local5", "local6", "local7",
];

/// The destinations of a container's output.
#[derive(Debug, Default)]
pub(crate) struct LogDestination {
    /// The file on this machine, for `logs`.
    pub log: Option<LogFileSettings>,
    /// The server to which the output is forwarded.
    pub send: Option<LogForwardSettings>,
}

/// The parsed options.
#[derive(Debug, Clone, PartialEq)]
struct LogDriverOptions {
    driver: LogDriverKind,
    file: LogFileSettings,
    /// Whether forwarded lines are also kept on this machine.
    cache: bool,
    non_blocking: bool,
    max_buffer: Option<u64>,
    tag: String,
    details: LogDetailOptions,
    address: SyslogAddress,
    tls: SyslogTls,
    format: SyslogFormat,
    facility: u8,
    /// Warnings about options that have no effect.
    ignored: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum LogDriverKind {
    None,
    /// `json-file` and `local`, which write the same file here.
    File,
    Syslog,
    Journald,
    /// `gelf` and `fluentd`.
    Collector(Box<CollectorSettings>),
}

/// The container's labels and variables that are attached to its lines.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct LogDetailOptions {
    labels: Vec<String>,
    labels_regex: Option<String>,
    env: Vec<String>,
    env_regex: Option<String>,
}

/// Checks whether output can be kept or forwarded as requested.
///
/// # Errors
/// `InvalidParameter` for a driver, an option or a value that is not supported.
pub(crate) fn check(logging: &Logging) -> Result<()> {
    let options = LogDriverOptions::of(logging)?;
    tag::check(&options.tag)?;
    for (key, regex) in [("labels-regex", &options.details.labels_regex), ("env-regex", &options.details.env_regex)] {
        if let Some(text) = regex {
            compile(key, text)?;
        }
    }
    Ok(())
}

/// Returns a warning for each option that is accepted, as in Docker, but has no effect.
pub(crate) fn ignored_options(logging: &Logging) -> Vec<String> {
    LogDriverOptions::of(logging).map(|options| options.ignored).unwrap_or_default()
}

/// Returns whether forwarded output is also kept on this machine.
pub(crate) fn caches(logging: &Logging) -> bool {
    LogDriverOptions::of(logging).is_ok_and(|options| options.cache)
}

/// Returns the settings for the supervisor.
pub(crate) fn settings(record: &ContainerRecord, log: &Path) -> Result<LogDestination> {
    let options = LogDriverOptions::of(&record.spec.logging)?;
    let file = LogFileSettings { path: log.to_owned(), ..options.file.clone() };
    let target = match options.driver.clone() {
        LogDriverKind::None => return Ok(LogDestination::default()),
        LogDriverKind::File => {
            let file = LogFileSettings { attributes: details(record)?.into_iter().collect(), ..file };
            return Ok(LogDestination { log: Some(file), send: None });
        }
        LogDriverKind::Syslog => LogForwardTarget::Syslog(SyslogSettings {
            address: options.address.clone(),
            format: options.format,
            facility: options.facility,
            tag: tag::expand(&options.tag, record)?,
            host_name: hoist_toolbox::host_name(),
        }),
        LogDriverKind::Journald => LogForwardTarget::Journald(JournaldSettings {
            socket: JOURNALD_SOCKET.into(),
            fields: fields(&options, record)?,
        }),
        LogDriverKind::Collector(mut settings) => {
            collector::describe(&mut settings, record, tag::expand(&options.tag, record)?, options.details.of(record)?);
            settings.blocks = record.spec.logging.options.get("mode").is_some_and(|mode| mode == "blocking");
            LogForwardTarget::Collector(settings)
        }
    };
    let buffer = options.max_buffer.unwrap_or(DEFAULT_MAX_BUFFER_BYTES);
    let buffer = options.non_blocking.then(|| usize::try_from(buffer).unwrap_or(usize::MAX));
    Ok(LogDestination { log: options.cache.then_some(file), send: Some(LogForwardSettings { target, buffer }) })
}

/// Returns what `logs --details` shows: the labels, variables and tag that the options name.
///
/// # Errors
/// `InvalidParameter` for options that are not supported.
pub(crate) fn details(record: &ContainerRecord) -> Result<Vec<(String, String)>> {
    let options = LogDriverOptions::of(&record.spec.logging)?;
    let mut found = options.details.of(record)?;
    if !options.tag.is_empty() {
        found.push(("tag".into(), tag::expand(&options.tag, record)?));
    }
    found.sort();
    Ok(found)
}

fn fields(options: &LogDriverOptions, record: &ContainerRecord) -> Result<Vec<(String, String)>> {
    let tag = tag::expand(&options.tag, record)?;
    let mut fields = vec![
        ("CONTAINER_ID".to_owned(), record.id.short().to_owned()),
        ("CONTAINER_ID_FULL".to_owned(), record.id.to_string()),
        ("CONTAINER_NAME".to_owned(), record.name.clone()),
        ("CONTAINER_TAG".to_owned(), tag.clone()),
        ("IMAGE_NAME".to_owned(), record.spec.image.clone()),
        ("SYSLOG_IDENTIFIER".to_owned(), tag),
    ];
    for (name, value) in options.details.of(record)? {
        fields.push((field_name(&name), value));
    }
    fields.retain(|(name, _)| !name.is_empty());
    Ok(fields)
}

/// Converts a name to a journal field: the journal accepts capital letters, digits and underscores, and reserves names
/// that begin with an underscore.
fn field_name(name: &str) -> String {
    let upper = name.to_ascii_uppercase();
    let name: String = upper.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect();
    name.trim_start_matches('_').to_owned()
}

fn compile(key: &str, text: &str) -> Result<regex::Regex> {
    let bad = |error| EngineError::InvalidParameter(format!("invalid value {text:?} of log option {key:?}: {error}"));
    regex::Regex::new(text).map_err(bad)
}

impl LogDetailOptions {
    fn of(&self, record: &ContainerRecord) -> Result<Vec<(String, String)>> {
        let labels = record.effective.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let env = record.effective.env.iter().filter_map(|line| line.split_once('='));
        let mut found = BTreeMap::new();
        pick(&mut found, labels, &self.labels, self.labels_regex.as_deref(), "labels-regex")?;
        pick(&mut found, env, &self.env, self.env_regex.as_deref(), "env-regex")?;
        Ok(found.into_iter().collect())
    }
}

fn pick<'a>(
    found: &mut BTreeMap<String, String>,
    all: impl Iterator<Item = (&'a str, &'a str)>,
    names: &[String],
    regex: Option<&str>,
    key: &str,
) -> Result<()> {
    let regex = regex.map(|text| compile(key, text)).transpose()?;
    for (name, value) in all {
        if names.iter().any(|wanted| wanted == name) || regex.as_ref().is_some_and(|regex| regex.is_match(name)) {
            found.insert(name.to_owned(), value.to_owned());
        }
    }
    Ok(())
}

impl LogDriverOptions {
    fn of(logging: &Logging) -> Result<Self> {
        let name = logging.driver.as_deref().filter(|name| !name.is_empty()).unwrap_or("json-file");
        let refuse = |why: String| Err(EngineError::InvalidParameter(why));
        let driver = match name {
            "none" => LogDriverKind::None,
            "json-file" | "local" => LogDriverKind::File,
            "syslog" => LogDriverKind::Syslog,
            "journald" => LogDriverKind::Journald,
            "gelf" | "fluentd" => {
                let defaults = if name == "gelf" { collector::gelf } else { collector::fluentd };
                LogDriverKind::Collector(Box::new(defaults(&logging.options).map_err(EngineError::InvalidParameter)?))
            }
            other => {
                let known = if UNSUPPORTED_LOG_DRIVERS.contains(&other) { "is not supported" } else { "is unknown" };
                return refuse(format!(
                    "logging driver {other:?} {known}: use json-file, local, syslog, journald, gelf, fluentd or none"
                ));
            }
        };
        let mut options = Self::new(driver);
        for (key, value) in &logging.options {
            let bad = |why: &str| {
                let why = if why.is_empty() { String::new() } else { format!(": {why}") };
                Err(EngineError::InvalidParameter(format!("invalid value {value:?} of log option {key:?}{why}")))
            };
            match options.set(key, value) {
                Ok(true) => {}
                Ok(false) if options.driver == LogDriverKind::None || key.starts_with("cache-") => {
                    options.ignored.push(format!("log option {key:?} is ignored: the driver {name} does not use it"));
                }
                Ok(false) => {
                    return refuse(format!("unknown log opt {key:?} for {name} log driver (value {value:?})"));
                }
                Err(why) => return bad(&why),
            }
        }
        if options.tls.cert.is_some() != options.tls.key.is_some() {
            return refuse("log options \"syslog-tls-cert\" and \"syslog-tls-key\" must be set together".into());
        }
        match &mut options.address {
            SyslogAddress::Tls(_, tls) => tls.clone_from(&options.tls),
            _ if options.tls != SyslogTls::default() => {
                return refuse("log options \"syslog-tls-…\" require a tcp+tls:// syslog-address".into());
            }
            _ => {}
        }
        if options.max_buffer.is_some() && !options.non_blocking {
            return refuse("log option \"max-buffer-size\" requires mode=non-blocking".into());
        }
        if options.file.compress && (options.file.max_files < 2 || options.file.max_size.is_none()) {
            return refuse("log option \"compress\" requires max-size, and max-file greater than 1".into());
        }
        Ok(options)
    }

    fn new(driver: LogDriverKind) -> Self {
        Self {
            driver,
            file: LogFileSettings {
                path: Default::default(),
                max_size: Some(DEFAULT_MAX_LOG_BYTES),
                max_files: DEFAULT_MAX_LOG_FILES,
                compress: false,
                attributes: BTreeMap::new(),
            },
            cache: true,
            non_blocking: false,
            max_buffer: None,
            tag: String::new(),
            details: LogDetailOptions::default(),
            address: SyslogAddress::Local,
            tls: SyslogTls::default(),
            format: SyslogFormat::Unix,
            facility: 3,
            ignored: Vec::new(),
        }
    }

    /// Applies one option. Returns `false` if the driver does not have it, or an error if the value is invalid.
    fn set(&mut self, key: &str, value: &str) -> Result<bool, String> {
        if let LogDriverKind::Collector(settings) = &mut self.driver
            && collector::set(settings, key, value)?
        {
            return Ok(true);
        }

        let sends = !matches!(self.driver, LogDriverKind::None | LogDriverKind::File);
        let syslog = self.driver == LogDriverKind::Syslog;
        // If a driver forwards lines, the kept file is a cache, and Docker prefixes its options accordingly.
        let file = if sends { key.strip_prefix("cache-") } else { Some(key) };
        match file {
            Some("max-size") if value == "-1" => self.file.max_size = None,
            Some("max-size") => {
                let size = unit::parse_bytes(value).map_err(|error| error.to_string())?;
                self.file.max_size = Some(size).filter(|size| *size > 0);
            }
            Some("max-file") => {
                let count = value.parse().ok().filter(|count| *count > 0);
                self.file.max_files = count.ok_or("expected a number greater than 0")?;
            }
            Some("compress") => self.file.compress = boolean(value)?,
            Some("disabled") if sends => self.cache = !boolean(value)?,
            _ => match key {
                "mode" => {
                    self.non_blocking = match value {
                        "non-blocking" => true,
                        "" | "blocking" => false,
                        _ => return Err("expected blocking or non-blocking".into()),
                    }
                }
                "max-buffer-size" => {
                    self.max_buffer = Some(unit::parse_bytes(value).map_err(|error| error.to_string())?);
                }
                "tag" => self.tag = value.to_owned(),
                "labels" => self.details.labels = words(value),
                "env" => self.details.env = words(value),
                "labels-regex" => self.details.labels_regex = Some(value.to_owned()).filter(|text| !text.is_empty()),
                "env-regex" => self.details.env_regex = Some(value.to_owned()).filter(|text| !text.is_empty()),
                "syslog-address" if syslog => self.address = address(value)?,
                "syslog-tls-ca-cert" if syslog => self.tls.ca = Some(absolute(value)?),
                "syslog-tls-cert" if syslog => self.tls.cert = Some(absolute(value)?),
                "syslog-tls-key" if syslog => self.tls.key = Some(absolute(value)?),
                "syslog-tls-skip-verify" if syslog => self.tls.skip_verify = boolean(value)?,
                "syslog-facility" if syslog => self.facility = facility(value)?,
                "syslog-format" if syslog => self.format = format(value)?,
                _ => return Ok(false),
            },
        }
        Ok(true)
    }
}

fn words(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

fn boolean(text: &str) -> Result<bool, String> {
    hoist_toolbox::parse_bool(text).ok_or_else(|| "expected true or false".into())
}

fn absolute(text: &str) -> Result<PathBuf, String> {
    if text.starts_with('/') { Ok(text.into()) } else { Err("expected an absolute path".into()) }
}

fn format(text: &str) -> Result<SyslogFormat, String> {
    match text {
        "" => Ok(SyslogFormat::Unix),
        "rfc3164" => Ok(SyslogFormat::Rfc3164),
        "rfc5424" => Ok(SyslogFormat::Rfc5424),
        "rfc5424micro" => Ok(SyslogFormat::Rfc5424Micro),
        _ => Err("expected rfc3164, rfc5424 or rfc5424micro".into()),
    }
}

fn facility(text: &str) -> Result<u8, String> {
    if let Some(place) = SYSLOG_FACILITIES.iter().position(|name| *name == text && !text.is_empty()) {
        return Ok(u8::try_from(place).unwrap_or_default());
    }
    text.parse().ok().filter(|number| *number < 24).ok_or_else(|| "expected a facility such as daemon or local0".into())
}

fn address(text: &str) -> Result<SyslogAddress, String> {
    let (scheme, rest) = text.split_once("://").ok_or("expected SCHEME://ADDRESS")?;
    let host = || -> Result<String, String> {
        let has_port = rest
            .rsplit_once(':')
            .is_some_and(|(host, port)| port.parse::<u16>().is_ok() && (!host.contains(':') || host.ends_with(']')));
        match rest {
            "" => Err("expected a host".into()),
            rest if has_port => Ok(rest.to_owned()),
            rest if rest.contains('/') => Err("expected HOST[:PORT]".into()),
            rest => Ok(format!("{rest}:514")),
        }
    };
    let path = || if rest.starts_with('/') { Ok(rest.into()) } else { Err("expected an absolute path".to_owned()) };
    match scheme {
        "unix" => Ok(SyslogAddress::Stream(path()?)),
        "unixgram" => Ok(SyslogAddress::Datagram(path()?)),
        "udp" => Ok(SyslogAddress::Udp(host()?)),
        "tcp" => Ok(SyslogAddress::Tcp(host()?)),
        // The TLS certificates are set by separate options.
        "tcp+tls" => Ok(SyslogAddress::Tls(host()?, SyslogTls::default())),
        _ => Err("expected unix, unixgram, udp, tcp or tcp+tls".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(driver: &str, options: &[(&str, &str)]) -> Logging {
        let options = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        Logging { driver: Some(driver.into()), options }
    }

    #[test]
    fn valid_log_options_are_parsed() {
        for (driver, options) in [
            ("json-file", &[("max-size", "1m"), ("max-file", "3"), ("compress", "true"), ("tag", "{{.Name}}")][..]),
            ("local", &[("mode", "non-blocking"), ("max-buffer-size", "4m")]),
            ("syslog", &[("syslog-address", "udp://h"), ("syslog-facility", "local3"), ("syslog-format", "rfc5424")]),
            ("syslog", &[("syslog-address", "tcp://[::1]:601"), ("cache-disabled", "true"), ("labels-regex", "^a")]),
            ("journald", &[("labels", "a,b"), ("env", "C"), ("cache-max-size", "1m")]),
            ("none", &[("syslog-address", "udp://h")]),
            ("gelf", &[("gelf-address", "udp://[::1]:12201"), ("gelf-compression-level", "-1")]),
            ("fluentd", &[]),
            ("fluentd", &[("fluentd-address", "tls://h"), ("fluentd-retry-wait", "1s"), ("fluentd-async", "")]),
        ] {
            check(&given(driver, options)).unwrap_or_else(|error| panic!("{driver} {options:?}: {error}"));
        }
        let address = |text: &str| LogDriverOptions::of(&given("syslog", &[("syslog-address", text)])).unwrap().address;
        assert_eq!(address("udp://h"), SyslogAddress::Udp("h:514".into()));
        assert_eq!(address("tcp://[::1]:601"), SyslogAddress::Tcp("[::1]:601".into()));
        assert_eq!(address("tcp://[::1]"), SyslogAddress::Tcp("[::1]:514".into()));
        assert_eq!(address("unixgram:///dev/log"), SyslogAddress::Datagram("/dev/log".into()));
        assert_eq!(facility("local7"), Ok(23));
        assert!(!caches(&given("journald", &[("cache-disabled", "true")])));
    }

    #[test]
    fn unsupported_drivers_and_options_are_named_in_errors() {
        for (driver, options, words) in [
            ("splunk", &[][..], "splunk"),
            ("gelf", &[], "gelf-address is required"),
            ("gelf", &[("gelf-address", "udp://h")], "HOST:PORT"),
            ("gelf", &[("gelf-address", "tcp://h:1"), ("gelf-compression-type", "gzip")], "requires UDP"),
            ("fluentd", &[("fluentd-address", "udp://h")], "fluentd-address"),
            ("nowhere", &[], "unknown"),
            ("json-file", &[("syslog-format", "rfc3164")], "syslog-format"),
            ("json-file", &[("max-size", "x")], "max-size"),
            ("json-file", &[("max-buffer-size", "1m")], "non-blocking"),
            ("json-file", &[("compress", "true"), ("max-file", "1")], "max-file"),
            ("json-file", &[("mode", "perhaps")], "mode"),
            ("journald", &[("max-size", "1m")], "max-size"),
            ("syslog", &[("syslog-address", "tcp+tls://h:1"), ("syslog-tls-cert", "/c")], "syslog-tls-key"),
            ("syslog", &[("syslog-address", "tcp://h:1"), ("syslog-tls-ca-cert", "/c")], "tcp+tls"),
            ("syslog", &[("syslog-address", "tcp+tls://h:1"), ("syslog-tls-ca-cert", "c")], "absolute"),
            ("syslog", &[("syslog-address", "h:1")], "SCHEME"),
            ("syslog", &[("syslog-facility", "24")], "syslog-facility"),
            ("syslog", &[("tag", "{{.Nothing}}")], "Nothing"),
            ("json-file", &[("env-regex", "(")], "env-regex"),
        ] {
            let said = check(&given(driver, options)).unwrap_err().to_string();
            assert!(said.contains(words), "{driver} {options:?}: {said}");
        }
    }

    #[test]
    fn field_names_follow_journald_rules() {
        assert_eq!(field_name("com.example.role"), "COM_EXAMPLE_ROLE");
        assert_eq!(field_name("__x"), "X");
    }
}
