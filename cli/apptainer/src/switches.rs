//! Switches with a value, such as `--cleanenv=true`: Apptainer accepts them, and programs that generate its command
//! lines write them.

use std::ffi::OsString;

use clap::CommandFactory;

use crate::args::ApptainerCli;

/// Replaces `--switch=true` with `--switch`, and removes `--switch=false`. The image and all arguments after it are
/// left unchanged.
pub(crate) fn strip_switch_values(line: &[OsString]) -> Vec<OsString> {
    let root = ApptainerCli::command();
    let (mut command, mut words, mut plain) = (&root, line.iter(), Vec::new());
    while let Some(word) = words.next() {
        let text = word.to_string_lossy();
        let takes_value = |arg: &clap::Arg| arg.get_action().takes_values();
        let mut has_value = false;
        if let Some(long) = text.strip_prefix("--").filter(|long| !long.is_empty()) {
            let (name, value) = long.split_once('=').map_or((long, None), |(name, value)| (name, Some(value)));
            let is_named = |arg: &&clap::Arg| {
                arg.get_long() == Some(name) || arg.get_all_aliases().is_some_and(|names| names.contains(&name))
            };
            let flag = command.get_arguments().find(is_named);
            if let Some(is_on) = value.and_then(hoist_toolbox::parse_bool)
                && flag.is_some_and(|flag| !takes_value(flag))
            {
                plain.extend(is_on.then(|| format!("--{name}").into()));
                continue;
            }
            has_value = value.is_none() && flag.is_some_and(takes_value);
        } else if let Some(letters) = text.strip_prefix('-').filter(|letters| *letters != "-") {
            let wants = |c: char| command.get_arguments().any(|arg| arg.get_short() == Some(c) && takes_value(arg));
            has_value = letters.find(wants).is_some_and(|at| at + 1 == letters.len());
        } else if let Some(inner) = command.find_subcommand(word) {
            command = inner;
        } else if command.get_positionals().any(clap::Arg::is_trailing_var_arg_set) {
            plain.push(word.clone());
            break;
        }
        plain.push(word.clone());
        if has_value {
            plain.extend(words.next().cloned());
        }
    }
    plain.extend(words.cloned());
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_stripped_only_from_apptainer_switches() {
        for (typed, wanted) in [
            ("--quiet=1 exec --nv=true --contain=false x.sif a --nv=true", "--quiet exec --nv x.sif a --nv=true"),
            ("run -eB /a --pwd /b --hostname=true --nv=0 x.sif", "run -eB /a --pwd /b --hostname=true x.sif"),
            ("build x.sif --force=true x.def", "build x.sif --force x.def"),
            ("instance start --nv=maybe -- x.sif --nv=1", "instance start --nv=maybe -- x.sif --nv=1"),
        ] {
            let words = |text: &str| text.split(' ').map(OsString::from).collect::<Vec<_>>();
            assert_eq!(strip_switch_values(&words(typed)), words(wanted));
        }
    }
}
