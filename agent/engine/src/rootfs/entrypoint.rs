//! Detects the user that an image's entrypoint switches to.
//!
//! The entrypoints of many images start as root, chown the data directory to a user, and re-execute themselves as that
//! user. With only one mapped id, the switch has no effect: the entrypoint would still be root, and would loop forever.
//! So it is started as that user directly, which these entrypoints support.

use super::LayerUnion;
use crate::model::EffectiveConfig;

/// Programs that execute another one as a user, each with the option that names the user; without one, it is the first
/// word.
const USER_SWITCH_TOOLS: [(&str, Option<&str>); 8] = [
    ("gosu", None),
    ("su-exec", None),
    ("s6-setuidgid", None),
    ("setuser", None),
    ("setpriv", Some("--reuid")),
    ("runuser", Some("-u")),
    ("sudo", Some("-u")),
    ("chpst", Some("-u")),
];
/// If the command is one of these, entrypoints stay root.
const SHELL_COMMANDS: [&str; 6] = ["ash", "bash", "busybox", "dash", "sh", "zsh"];
/// Entrypoints are short. The limit avoids reading large programs.
const MAX_SCRIPT_BYTES: u64 = 64 << 10;

/// Returns the user, as `user[:group]`, that the entrypoint re-executes itself as when started as root.
pub(crate) fn reexec_user(root: &LayerUnion, effective: &EffectiveConfig) -> Option<String> {
    let EffectiveConfig { entrypoint, command, env, .. } = effective;
    if entrypoint.is_empty() || command.first().is_some_and(|word| SHELL_COMMANDS.contains(&base(word))) {
        return None;
    }
    let path = env.iter().find_map(|variable| variable.strip_prefix("PATH=")).unwrap_or_default();
    // The script may come after another program, as in `tini -- docker-entrypoint.sh`.
    entrypoint.iter().filter(|word| !word.starts_with('-')).find_map(|word| {
        let places: Vec<String> = if word.contains('/') {
            vec![word.clone()]
        } else {
            path.split(':').map(|dir| format!("{dir}/{word}")).collect()
        };
        let file = places.iter().find(|path| root.is_file(path))?;
        let text = root.read_start(file, MAX_SCRIPT_BYTES).ok()??;
        text.starts_with(b"#!").then(|| find(&String::from_utf8_lossy(&text), base(word)))?
    })
}

fn base(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Finds a line such as `exec gosu postgres "$BASH_SOURCE" "$@"`; `name` is the script's own.
fn find(script: &str, name: &str) -> Option<String> {
    script.lines().filter(|line| !line.trim_start().starts_with('#')).find_map(|line| {
        let mut words = line.split_whitespace().map(|word| word.trim_matches(['"', '\'', ';']));
        words.by_ref().find(|word| *word == "exec")?;
        let tool = words.next()?;
        let (_, option) = USER_SWITCH_TOOLS.iter().find(|(known, _)| *known == base(tool))?;
        let user = match option {
            None => words.next()?,
            Some(option) => loop {
                let Some(rest) = words.next()?.strip_prefix(option) else { continue };
                break if rest.is_empty() { words.next()? } else { rest.trim_start_matches('=') };
            },
        };
        let is_itself = |word: &str| word == "$0" || word.contains("BASH_SOURCE") || base(word) == name;
        let is_name = |user: &str| user.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_');
        (is_name(user) && words.any(is_itself)).then(|| user.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::find;

    #[test]
    fn reexecuting_entrypoints_are_detected() {
        for (line, user) in [
            ("\t\texec gosu postgres \"$BASH_SOURCE\" \"$@\"", Some("postgres")),
            ("  exec gosu mysql \"${BASH_SOURCE[0]}\" \"$@\"", Some("mysql")),
            ("exec /sbin/su-exec redis:redis \"$0\" \"$@\"", Some("redis:redis")),
            ("exec setpriv --reuid=redis --regid=redis --clear-groups -- \"$0\" \"$@\"", Some("redis")),
            ("exec setpriv --clear-groups --reuid 999 /usr/local/bin/entry.sh \"$@\"", Some("999")),
            ("[ \"$(id -u)\" = 0 ] && exec runuser -u app -- \"$0\" \"$@\"", Some("app")),
            // These scripts do not re-execute themselves, or name no user.
            ("exec gosu app \"$@\"", None),
            ("exec gosu \"$WHO\" \"$0\" \"$@\"", None),
            ("# exec gosu app \"$0\"", None),
            ("exec \"$@\"", None),
            ("exec setpriv --reuid", None),
        ] {
            assert_eq!(find(&format!("#!/bin/sh\nset -e\n{line}\n"), "entry.sh").as_deref(), user, "{line}");
        }
    }
}
