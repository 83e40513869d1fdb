//! `--script`: a script whose first comments contain options, as in other batch systems: lines with `#HOIST …`, and
//! with `#SBATCH …` in scripts for Slurm. Hoist's own take precedence.

use clap::Parser;

use super::{sbatch::SbatchOptions, steps};
use crate::{
    args::{job::SubmitFlags, merge::MergeFlags},
    failure::Failure,
    spec::CallerEnvironment,
};

#[derive(Debug, Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
struct DirectiveParser {
    #[command(flatten)]
    flags: SubmitFlags,
}

/// A script with its options.
#[derive(Debug)]
pub struct JobScript {
    /// The file's name, without its directory.
    pub name: String,
    /// The text with `\n` as line ends. In an unknown encoding it is unchanged.
    pub text: Vec<u8>,
    pub flags: SubmitFlags,
    pub slurm: SbatchOptions,
}

/// The maximum size of a script in bytes, as in Slurm.
const MAX_SCRIPT_BYTES: usize = 4 << 20;

/// Returns the bytes of a script.
///
/// # Errors
/// Fails if it is too large.
pub fn load(input: impl std::io::Read) -> std::io::Result<Vec<u8>> {
    hoist_toolbox::text_file::read_limited(input, MAX_SCRIPT_BYTES, "the script")
}

/// Parses a script. `typed` contains options of `sbatch` that take precedence over the script's.
///
/// # Errors
/// Returns an error with the line number if an option is invalid.
pub fn read(name: &str, bytes: Vec<u8>, typed: &[String]) -> Result<JobScript, Failure> {
    if bytes.len() > MAX_SCRIPT_BYTES {
        return Err(Failure::usage(format!("{name} has {} bytes, but a script can have at most 4 MiB", bytes.len())));
    }
    // Text in an unknown encoding still runs, as only its options must be readable.
    let text = match hoist_toolbox::text_file::decode(&bytes) {
        Ok(text) => text,
        Err(_) => String::from_utf8_lossy(&bytes).into_owned(),
    };
    let bytes = if std::str::from_utf8(&bytes).is_ok_and(|same| same == text) || text.contains('\u{fffd}') {
        bytes
    } else {
        text.clone().into_bytes()
    };
    let mut words = Vec::new();
    let mut slurm = SbatchOptions::default();
    // Comments after the first command do not count: the script may contain the text of another one.
    let options = text.lines().enumerate().take_while(|(_, line)| line.trim().is_empty() || line.starts_with('#'));
    for (index, line) in options {
        let at = |error: &dyn std::fmt::Display| Failure::usage(format!("{name}:{}: {error}", index + 1));
        let of = |mark| line.strip_prefix(mark).filter(|rest: &&str| rest.starts_with(char::is_whitespace));
        if let Some(rest) = of("#SBATCH") {
            let more = hoist_compose::words::split(without_comment(rest)).map_err(|error| at(&error))?;
            let taken = slurm.take(&more).map_err(|error| at(&error))?;
            if more.get(taken).is_some_and(|word| ["hetjob", "packjob"].contains(&word.as_str())) {
                return Err(at(&"heterogeneous jobs are not supported: submit one job for each part"));
            }
            if let Some(word) = more.get(taken) {
                return Err(at(&format!("{word:?} is not an option")));
            }
        }
        let Some(rest) = of("#HOIST") else { continue };
        let more = hoist_compose::words::split(rest).map_err(|error| at(&error))?;
        // Parse each line separately first, so that an error names its line.
        match DirectiveParser::try_parse_from(&more) {
            Ok(one) => {
                if let Some(word) = one.flags.words.first() {
                    return Err(at(&format!("{word:?} is not a flag; to set the image, use --image IMAGE")));
                }
            }
            // The missing argument may be in another line.
            Err(error) if error.kind() == clap::error::ErrorKind::MissingRequiredArgument => {}
            Err(error) => {
                let text = error.to_string();
                return Err(at(&text.trim_start_matches("error: ").lines().next().unwrap_or_default()));
            }
        }
        words.extend(more);
    }
    if !typed.is_empty() {
        slurm.take(typed).map_err(Failure::usage)?;
    }
    let has_image = [&slurm.flags, &words].into_iter().flatten().any(|flag| flag.split('=').next() == Some("--image"));
    steps::adopt(&text, has_image, &mut slurm, &CallerEnvironment::from_process())
        .map_err(|error| Failure::usage(format!("{name}: {error}")))?;
    slurm.finish().map_err(|error| Failure::usage(format!("{name}: {error}")))?;
    let mut flags = parse(name, &slurm.flags)?;
    flags.over(parse(name, &words)?);
    if !typed.is_empty() {
        let mut last = SbatchOptions::default();
        last.take(typed).map_err(Failure::usage)?;
        flags.over(parse("the command line", &last.single_values())?);
    }
    let name = name.rsplit('/').next().unwrap_or(name).to_owned();
    Ok(JobScript { name, text: bytes, flags, slurm })
}

/// Removes a comment from the end of a line, but not within quotes.
fn without_comment(line: &str) -> &str {
    let (mut quote, mut last) = (None, ' ');
    for (at, c) in line.char_indices() {
        match quote {
            Some(open) if c == open => quote = None,
            Some(_) => {}
            None if c == '#' && last.is_whitespace() => return &line[..at],
            None if c == '"' || c == '\'' => quote = Some(c),
            None => {}
        }
        last = c;
    }
    line
}

/// Parses flags of `hoist job submit`.
///
/// # Errors
/// Returns an error if a flag is unknown or invalid.
pub fn parse(name: &str, words: &[String]) -> Result<SubmitFlags, Failure> {
    let read = DirectiveParser::try_parse_from(words).map(|lines| lines.flags);
    read.map_err(|error| {
        let text = error.to_string();
        Failure::usage(format!("{name}: {}", text.trim_start_matches("error: ").lines().next().unwrap_or_default()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn script(name: &str, text: &str) -> Result<JobScript, Failure> {
        read(name, text.as_bytes().to_vec(), &[])
    }

    #[test]
    fn leading_comments_set_flags_and_script_text_is_kept() {
        let text =
            "#!/bin/bash\n#HOIST --image trainer --gpus 2\n\n#HOIST --time '2h'\n#HOISTED\necho hi\n#HOIST --nosuch\n";
        let JobScript { flags, text: runs, name, .. } = script("dir/a.sh", text).unwrap();
        assert_eq!((flags.job.image.as_deref(), flags.job.time.as_deref()), (Some("trainer"), Some("2h")));
        assert_eq!((runs.as_slice(), name.as_str()), (text.as_bytes(), "a.sh"));
        // Windows line ends are converted, and text in another encoding is unchanged.
        assert_eq!(script("a", "#!/bin/sh\r\n#SBATCH -n 2\r\n").unwrap().text, b"#!/bin/sh\n#SBATCH -n 2\n");
        let latin = b"#!/bin/sh\n# M\xfcller\n#SBATCH -J x\n".to_vec();
        let read = read("a", latin.clone(), &[]).unwrap();
        assert_eq!((read.text, read.flags.lifecycle.name.as_deref()), (latin, Some("x")));
    }

    #[test]
    fn command_line_overrides_sbatch_directives() {
        let text =
            "#!/bin/bash\n#SBATCH -J net --time=4:00:00 -o out # where\n#HOIST --image trainer --time 2h\necho\n";
        let JobScript { flags, slurm, .. } = script("a.sh", text).unwrap();
        assert_eq!((flags.lifecycle.name.as_deref(), flags.job.time.as_deref()), (Some("net"), Some("2h")));
        assert_eq!(slurm.output.as_deref(), Some("out"));
        let typed = ["--job-name=other".to_owned(), "-n3".to_owned()];
        let over = read("a.sh", text.as_bytes().to_vec(), &typed).unwrap();
        assert_eq!((over.flags.lifecycle.name.as_deref(), over.slurm.all_tasks()), (Some("other"), 3));
        let typed = ["-t5".to_owned(), "--container-mounts=/a:/a".to_owned()];
        let over = read("a.sh", text.as_bytes().to_vec(), &typed).unwrap();
        assert_eq!((over.flags.job.time.as_deref(), over.flags.storage.mount.len()), (Some("300s"), 1));
        let error = script("a.sh", "#!/bin/sh\n#SBATCH --licenses=x\n").unwrap_err();
        assert!(error.message.starts_with("a.sh:2: ") && error.message.contains("--licenses"), "{}", error.message);
    }

    #[test]
    fn invalid_directive_error_includes_its_line() {
        let error = script("a.sh", "#!/bin/sh\n#HOIST --gpu 2\n").unwrap_err();
        assert!(error.message.starts_with("a.sh:2: "), "{}", error.message);
        let error = script("a.sh", "#HOIST trainer\n").unwrap_err();
        assert!(error.message.contains("--image"), "{}", error.message);
        assert!(script("a.sh", "#HOIST --time 'x\n").is_err());
        assert!(script("a.sh", "#SBATCH train.py\n").is_err());
        assert_eq!(without_comment(" -J 'a # b' -c2 # why"), " -J 'a # b' -c2 ");
    }
}
