//! Parses `--publish` and `--expose`.

use std::{net::IpAddr, ops::RangeInclusive};

use hoist_args::create::NetworkFlags;
use hoist_docker::dto::{EmptyObject, config::Config, endpoint::PortBinding, host_config::HostConfig};

use super::SpecError;

pub fn apply(flags: &NetworkFlags, config: &mut Config, host: &mut HostConfig) -> Result<(), SpecError> {
    for text in &flags.expose {
        let (ports, protocol) = port_and_protocol("expose", text, text)?;
        let ports = range(ports).map_err(|reason| SpecError::value("expose", text, reason))?;
        for port in ports {
            config.exposed_ports.insert(format!("{port}/{protocol}"), EmptyObject {});
        }
    }
    for text in &flags.publish {
        for (port, binding) in publish(&short_form(text)?)? {
            config.exposed_ports.insert(port.clone(), EmptyObject {});
            host.port_bindings.entry(port).or_default().get_or_insert_default().push(binding);
        }
    }
    host.publish_all_ports = flags.publish_all;
    Ok(())
}

/// Converts `published=HOST,target=PORT,protocol=PROTO`, as services write it, to the short form.
fn short_form(text: &str) -> Result<String, SpecError> {
    if !text.contains('=') {
        return Ok(text.to_owned());
    }
    let (mut published, mut target, mut protocol) = ("", "", "tcp");
    for field in text.split(',') {
        match field.split_once('=') {
            Some(("published", value)) => published = value,
            Some(("target", value)) => target = value,
            Some(("protocol", value)) => protocol = value,
            Some(("mode", "host")) => {}
            _ => return Err(SpecError::value("publish", text, "expected the fields published, target and protocol")),
        }
    }
    Ok(format!("{published}:{target}/{protocol}"))
}

/// Parses `[[IP:]HOST:]PORT[/PROTO]`, in which each port is a number or a range.
fn publish(text: &str) -> Result<Vec<(String, PortBinding)>, SpecError> {
    let fail = |reason: String| SpecError::value("publish", text, reason);
    let (rest, protocol) = port_and_protocol("publish", text, text)?;
    let (before, inside) = rest.rsplit_once(':').map_or((None, rest), |(before, inside)| (Some(before), inside));
    let (ip, outside) = match before {
        None => ("", ""),
        Some(before) => match before.rsplit_once(':') {
            Some((ip, outside)) => (ip, outside),
            // This may also be an address without a port, as in `127.0.0.1:80`, which is checked below.
            None => ("", before),
        },
    };
    let ip = ip.strip_prefix('[').and_then(|ip| ip.strip_suffix(']')).unwrap_or(ip);
    if !ip.is_empty() && ip.parse::<IpAddr>().is_err() {
        return Err(fail(format!("{ip:?} is not an IP address")));
    }
    if outside.parse::<IpAddr>().is_ok() {
        return Err(fail(format!("the host port is missing; for any free port, use {outside}::{inside}")));
    }
    let inside = range(inside).map_err(fail)?;
    let binding = |host_port: String| PortBinding { host_ip: ip.to_owned(), host_port };
    let name = |port: u16| format!("{port}/{protocol}");
    if matches!(outside, "" | "0") {
        return Ok(inside.map(|port| (name(port), binding(String::new()))).collect());
    }
    let outside_range = range(outside).map_err(fail)?;
    let (many, few) = (outside_range.len(), inside.len());
    if few == 1 && many > 1 {
        // Use any free port in the range.
        return Ok(vec![(name(*inside.start()), binding(outside.to_owned()))]);
    }
    if many != few {
        return Err(fail(format!("{many} host ports do not match {few} container ports")));
    }
    Ok(inside.zip(outside_range).map(|(port, host)| (name(port), binding(host.to_string()))).collect())
}

fn port_and_protocol<'a>(flag: &'static str, whole: &str, text: &'a str) -> Result<(&'a str, String), SpecError> {
    let (ports, protocol) = text.rsplit_once('/').unwrap_or((text, "tcp"));
    let protocol = protocol.to_ascii_lowercase();
    if !matches!(protocol.as_str(), "tcp" | "udp" | "sctp") {
        return Err(SpecError::value(flag, whole, format!("{protocol:?} is not tcp, udp or sctp")));
    }
    Ok((ports, protocol))
}

fn range(text: &str) -> Result<RangeInclusive<u16>, String> {
    let port =
        |text: &str| text.parse::<u16>().ok().filter(|port| *port > 0).ok_or_else(|| format!("{text:?} is not a port"));
    match text.split_once('-') {
        None => port(text).map(|port| port..=port),
        Some((from, to)) => {
            let (from, to) = (port(from)?, port(to)?);
            if from > to {
                return Err(format!("the range {text:?} ends before it begins"));
            }
            Ok(from..=to)
        }
    }
}
