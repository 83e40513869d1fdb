//! Finds out as which user an image's entrypoint continues.
//!
//! The entrypoints of many images begin as root, give the data directory to a user, and start themselves again as that
//! user. Where only one id exists, such a change has no effect: the entrypoint would find itself to be root again, and go
//! on for ever. So it is started as that user at once, which these entrypoints allow.

use super::Union;
use crate::model::Effective;

/// Programs that execute another one as a user, each with the option that names the user; without one, it is the first
/// word.
const TOOLS: [(&str, Option<&str>); 8] = [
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
const SHELLS: [&str; 6] = ["ash", "bash", "busybox", "dash", "sh", "zsh"];
/// Entrypoints are short. The limit avoids reading large programs.
const SCRIPT_MAX: u64 = 64 << 10;

/// Returns the user, as `user[:group]`, as whom the entrypoint starts itself again if it is root.
pub(crate) fn continues_as(root: &Union, effective: &Effective) -> Option<String> {
    let Effective { entrypoint, command, env, .. } = effective;
    if entrypoint.is_empty() || command.first().is_some_and(|word| SHELLS.contains(&base(word))) {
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
        let text = root.read_start(file, SCRIPT_MAX).ok()??;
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
        let (_, option) = TOOLS.iter().find(|(known, _)| *known == base(tool))?;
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
    fn entrypoints_that_start_themselves_again_are_recognised() {
        for (line, user) in [
            ("\t\texec gosu postgres \"$BASH_SOURCE\" \"$@\"", Some("postgres")),
            ("  exec gosu mysql \"${BASH_SOURCE[0]}\" \"$@\"", Some("mysql")),
            ("exec /sbin/su-exec redis:redis \"$0\" \"$@\"", Some("redis:redis")),
            ("exec setpriv --reuid=redis --regid=redis --clear-groups -- \"$0\" \"$@\"", Some("redis")),
            ("exec setpriv --clear-groups --reuid 999 /usr/local/bin/entry.sh \"$@\"", Some("999")),
            ("[ \"$(id -u)\" = 0 ] && exec runuser -u app -- \"$0\" \"$@\"", Some("app")),
            // These do not start themselves again, or name no user.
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
