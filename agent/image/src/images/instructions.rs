//! Applies `--change`: Dockerfile instructions that alter an image's configuration.

use std::collections::HashSet;
use std::iter::Peekable;
use std::str::Chars;
use std::time::Duration;

use hoist_oci::ContainerConfig;
use hoist_proto::spec::Healthcheck;
use hoist_registry::Error;
use hoist_toolbox::json;

/// Applies the instructions in order. As in a Dockerfile, a new entrypoint does not inherit the command.
pub(super) fn apply_all(config: &mut ContainerConfig, lines: &[String]) -> Result<(), Error> {
    let (cmd, entrypoint) = (config.cmd.take(), config.entrypoint.take());
    lines.iter().try_for_each(|line| apply(config, line))?;
    if config.cmd.is_none() && config.entrypoint.as_ref().is_none_or(Vec::is_empty) {
        config.cmd = cmd;
    }
    config.entrypoint = config.entrypoint.take().or(entrypoint);
    Ok(())
}

/// Applies one instruction.
fn apply(config: &mut ContainerConfig, line: &str) -> Result<(), Error> {
    let fail = |message: &str| Error::Change { instruction: line.to_owned(), message: message.to_owned() };
    let (name, rest) = line.trim().split_once(char::is_whitespace).map_or((line.trim(), ""), |(n, r)| (n, r.trim()));
    if rest.is_empty() {
        return Err(fail("missing argument"));
    }
    let name = name.to_ascii_uppercase();
    // As in a Dockerfile, variables are expanded in these instructions.
    let expanded = match name.as_str() {
        "EXPOSE" | "USER" | "VOLUME" | "WORKDIR" | "STOPSIGNAL" => variables(rest, &config.env),
        _ => rest.to_owned(),
    };
    let rest = expanded.as_str();
    match name.as_str() {
        "CMD" => config.cmd = Some(command(config, rest)),
        "ENTRYPOINT" => config.entrypoint = Some(command(config, rest)),
        "ENV" => {
            for (key, value) in pairs(rest, &config.env).map_err(|m| fail(&m))? {
                let line = format!("{key}={value}");
                match config.env.iter_mut().find(|e| e.split('=').next() == Some(&key)) {
                    Some(old) => *old = line,
                    None => config.env.push(line),
                }
            }
        }
        "LABEL" => config.labels.extend(pairs(rest, &config.env).map_err(|m| fail(&m))?),
        "EXPOSE" => {
            for port in rest.split_whitespace() {
                let ports = expose(port)
                    .ok_or_else(|| fail("expected a port or port range, optionally with /tcp, /udp or /sctp"))?;
                let known: HashSet<String> = config.exposed_ports.iter().cloned().collect();
                config.exposed_ports.extend(ports.filter(|port| !known.contains(port)));
            }
        }
        "USER" => config.user = rest.to_owned(),
        "VOLUME" => {
            let volumes = json_list(rest).unwrap_or_else(|| rest.split_whitespace().map(str::to_owned).collect());
            for volume in volumes {
                if volume.is_empty() {
                    return Err(fail("a volume needs a path"));
                }
                if !config.volumes.contains(&volume) {
                    config.volumes.push(volume);
                }
            }
        }
        "WORKDIR" => {
            config.working_dir = match (rest.starts_with('/'), config.working_dir.as_str()) {
                (true, _) => rest.to_owned(),
                (false, "") => format!("/{rest}"),
                (false, base) => format!("{}/{rest}", base.trim_end_matches('/')),
            };
        }
        "STOPSIGNAL" => {
            let good = rest.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'+' | b'-'));
            config.stop_signal = good.then(|| rest.to_owned());
            config.stop_signal.as_ref().ok_or_else(|| fail("invalid signal"))?;
        }
        "ONBUILD" => {
            let first = rest.split_whitespace().next().unwrap_or_default().to_ascii_uppercase();
            if matches!(first.as_str(), "ONBUILD" | "FROM" | "MAINTAINER") {
                return Err(fail("this instruction cannot be an ONBUILD trigger"));
            }
            config.on_build.push(rest.to_owned());
        }
        "SHELL" => {
            config.shell = json_list(rest).filter(|l| !l.is_empty()).ok_or_else(|| fail("expected a JSON list"))?
        }
        "HEALTHCHECK" => config.healthcheck = Some(healthcheck(config, rest).map_err(|m| fail(&m))?),
        _ => {
            return Err(fail(
                "this instruction is not supported: use CMD, ENTRYPOINT, ENV, EXPOSE, HEALTHCHECK, LABEL, ONBUILD, SHELL, STOPSIGNAL, USER, VOLUME or WORKDIR",
            ));
        }
    }
    Ok(())
}

/// Returns a command in the exec form as it is, and one in the shell form through the shell.
fn command(config: &ContainerConfig, text: &str) -> Vec<String> {
    json_list(text).unwrap_or_else(|| {
        let shell =
            if config.shell.is_empty() { vec!["/bin/sh".to_owned(), "-c".to_owned()] } else { config.shell.clone() };
        shell.into_iter().chain([text.to_owned()]).collect()
    })
}

fn json_list(text: &str) -> Option<Vec<String>> {
    text.starts_with('[').then(|| json::from_str(text).ok()).flatten()
}

/// Parses ports such as `8080` or `8000-8010/udp`; the default protocol is tcp.
fn expose(text: &str) -> Option<impl Iterator<Item = String>> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocol = protocol.to_ascii_lowercase();
    let number = |t: &str| t.parse::<u16>().ok().filter(|n| *n > 0);
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
    let range = number(first)?..=number(last)?;
    let is_valid = !range.is_empty() && matches!(protocol.as_str(), "tcp" | "udp" | "sctp");
    is_valid.then(|| range.map(move |port| format!("{port}/{protocol}")))
}

/// Parses `key=value key2="a b"`, or the old form `key all the rest`.
fn pairs(text: &str, env: &[String]) -> Result<Vec<(String, String)>, String> {
    let words = words(text, env)?;
    if !words.first().is_some_and(|w| w.contains('=')) {
        return match text.split_once(char::is_whitespace) {
            Some((key, value)) => Ok(vec![(key.to_owned(), variables(value.trim(), env))]),
            None => Err("expected key=value".to_owned()),
        };
    }
    words
        .iter()
        .map(|word| match word.split_once('=') {
            Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
            _ => Err(format!("{word:?} is not of the form key=value")),
        })
        .collect()
}

/// Replaces `$NAME`, `${NAME}`, `${NAME:-default}` and `${NAME:+instead}` in a text.
fn variables(text: &str, env: &[String]) -> String {
    let mut out = String::new();
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '\\' if chars.next_if_eq(&'$').is_some() => out.push('$'),
            '$' => out.push_str(&variable(&mut chars, env)),
            c => out.push(c),
        }
    }
    out
}

/// Returns the value of the variable whose `$` was just read.
fn variable(chars: &mut Peekable<Chars<'_>>, env: &[String]) -> String {
    let braces = chars.next_if_eq(&'{').is_some();
    let mut name = String::new();
    while let Some(c) = chars.next_if(|c| *c == '_' || c.is_ascii_alphanumeric()) {
        name.push(c);
    }
    let found = env.iter().find_map(|line| line.strip_prefix(&name)?.strip_prefix('=')).unwrap_or_default();
    if !braces {
        return if name.is_empty() { "$".to_owned() } else { found.to_owned() };
    }
    let rest: String = chars.take_while(|c| *c != '}').collect();
    match (rest.strip_prefix(":-"), rest.strip_prefix(":+")) {
        (Some(default), _) if found.is_empty() => default.to_owned(),
        (_, Some(instead)) => if found.is_empty() { "" } else { instead }.to_owned(),
        _ => found.to_owned(),
    }
}

/// Splits a text into words as a shell does: quotes and backslashes preserve blanks, and single quotes dollar signs.
fn words(text: &str, env: &[String]) -> Result<Vec<String>, String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match (c, quote) {
            ('$', None | Some('"')) => word.get_or_insert_default().push_str(&variable(&mut chars, env)),
            ('\\', None | Some('"')) => word.get_or_insert_default().extend(chars.next()),
            (c, Some(q)) if c == q => quote = None,
            ('"' | '\'', None) => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (c, None) if c.is_whitespace() => words.extend(word.take()),
            (c, _) => word.get_or_insert_default().push(c),
        }
    }
    if let Some(quote) = quote {
        return Err(format!("unterminated quote {quote}"));
    }
    words.extend(word);
    Ok(words)
}

fn healthcheck(config: &ContainerConfig, text: &str) -> Result<Healthcheck, String> {
    let mut check = Healthcheck::default();
    let mut rest = text.trim();
    while let Some(option) = rest.strip_prefix("--") {
        let (option, after) = option.split_once(char::is_whitespace).ok_or("expected CMD or NONE")?;
        let (name, value) = option.split_once('=').ok_or_else(|| format!("--{option} needs a value"))?;
        match name {
            "interval" => check.interval = duration(value)?,
            "timeout" => check.timeout = duration(value)?,
            "start-period" => check.start_period = duration(value)?,
            "start-interval" => check.start_interval = duration(value)?,
            "retries" => {
                let retries: u32 = value.parse().map_err(|_| format!("{value:?} is not a number"))?;
                check.retries = Some(retries).filter(|retries| *retries > 0);
            }
            other => return Err(format!("unknown option --{other}")),
        }
        rest = after.trim_start();
    }
    let (kind, argument) = rest.split_once(char::is_whitespace).map_or((rest, ""), |(k, a)| (k, a.trim()));
    match kind.to_ascii_uppercase().as_str() {
        "NONE" if argument.is_empty() => check.test = vec!["NONE".into()],
        "CMD" if !argument.is_empty() => {
            check.test = match json_list(argument) {
                Some(list) => std::iter::once("CMD".to_owned()).chain(list).collect(),
                None if config.shell.is_empty() => vec!["CMD-SHELL".into(), argument.into()],
                None => {
                    std::iter::once("CMD".to_owned()).chain(config.shell.clone()).chain([argument.to_owned()]).collect()
                }
            };
        }
        _ => return Err("expected CMD and a command, or NONE".into()),
    }
    Ok(check)
}

/// Parses a duration of a health check: at least a millisecond, or 0 for the default.
fn duration(text: &str) -> Result<Option<Duration>, String> {
    let nanos = hoist_toolbox::unit::go_duration(text).and_then(|nanos| u64::try_from(nanos).ok());
    let time = nanos.map(Duration::from_nanos).filter(|time| time.is_zero() || *time >= Duration::from_millis(1));
    let time =
        time.ok_or_else(|| format!("invalid duration {text:?}: expected 0 or at least 1ms, such as 30s or 1m30s"))?;
    Ok(Some(time).filter(|time| !time.is_zero()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn instructions_update_the_image_config() {
        let mut config = ContainerConfig { env: vec!["A=old".into(), "B=b".into()], ..Default::default() };
        for line in [
            r#"CMD ["a", "b"]"#,
            "entrypoint exec thing",
            r#"ENV A="new value" C=c\ d"#,
            "ENV OLD the rest of it",
            "LABEL k=v 'x y'=z",
            "EXPOSE 80 53/udp 1-2",
            "USER 1000:1000",
            "VOLUME /a /b",
            r#"VOLUME ["/c"]"#,
            "WORKDIR /x",
            "WORKDIR y",
            "STOPSIGNAL SIGINT",
            "ONBUILD RUN x",
            "HEALTHCHECK --interval=1m30s --retries=2 CMD curl -f http://x",
        ] {
            apply(&mut config, line).unwrap_or_else(|e| panic!("{line}: {e}"));
        }
        assert_eq!(config.cmd.unwrap(), ["a", "b"]);
        assert_eq!(config.entrypoint.unwrap(), ["/bin/sh", "-c", "exec thing"]);
        assert_eq!(config.env, ["A=new value", "B=b", "C=c d", "OLD=the rest of it"]);
        assert_eq!(config.labels["x y"], "z");
        assert_eq!(config.exposed_ports, ["80/tcp", "53/udp", "1/tcp", "2/tcp"]);
        assert_eq!(config.volumes, ["/a", "/b", "/c"]);
        assert_eq!(config.working_dir, "/x/y");
        assert_eq!(config.on_build, ["RUN x"]);
        let check = config.healthcheck.unwrap();
        assert_eq!((check.interval, check.retries), (Some(Duration::from_secs(90)), Some(2)));
        assert_eq!(check.test[0], "CMD-SHELL");
    }

    #[test]
    fn variables_in_instructions_are_expanded() {
        let mut config = ContainerConfig { env: vec!["PATH=/bin".into(), "D=/d".into()], ..Default::default() };
        for line in
            [r#"ENV PATH=/usr/bin:$PATH E="${D}/e" F='$D' G=\$D H=${NONE:-n}${D:+d}"#, "WORKDIR $D/w", "LABEL at=$E"]
        {
            apply(&mut config, line).unwrap_or_else(|e| panic!("{line}: {e}"));
        }
        assert_eq!(config.env, ["PATH=/usr/bin:/bin", "D=/d", "E=/d/e", "F=$D", "G=$D", "H=nd"]);
        assert_eq!((config.working_dir.as_str(), config.labels["at"].as_str()), ("/d/w", "/d/e"));
    }

    #[test]
    fn invalid_instructions_are_named_in_errors() {
        for line in [
            "",
            "CMD",
            "FROM x",
            "EXPOSE 99999",
            "EXPOSE 5-1",
            "EXPOSE 1/icmp",
            "ENV a='b",
            "ENV =x",
            "HEALTHCHECK maybe",
            "HEALTHCHECK --interval=x CMD a",
            "SHELL sh",
            "ONBUILD FROM x",
        ] {
            let error = apply(&mut ContainerConfig::default(), line).unwrap_err().to_string();
            assert!(error.starts_with("cannot apply change"), "{line}: {error}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_instructions_never_panic(line in "(CMD|ENV|LABEL|EXPOSE|HEALTHCHECK|VOLUME|SHELL|STOPSIGNAL) \\PC{0,30}") {
            let _ = apply(&mut ContainerConfig::default(), &line);
        }
    }
}
