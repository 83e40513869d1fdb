//! Finds the container in the `srun` lines of a script, where scripts for pyxis usually name it.
//!
//! A job has one container, which must be known before the script runs. The script is therefore parsed, not executed:
//! values can use variables that it assigns, and those of the submitting shell. If this misses or misreads an option,
//! `srun` rejects it inside the job.

use std::{collections::BTreeMap, path::Path};

use super::sbatch::SbatchOptions;
use crate::spec::CallerEnvironment;

const IMAGE_OPTION: &str = "--container-image";
const MOUNTS_OPTION: &str = "--container-mounts";
const MOUNT_HOME_OPTION: &str = "--container-mount-home";

/// Adds the image and the mounts of a script's steps to its options. `has_image` is whether those options already
/// specify an image.
///
/// # Errors
/// Returns an error if the steps need different containers, or if a value is invalid.
pub fn adopt(text: &str, has_image: bool, slurm: &mut SbatchOptions, around: &CallerEnvironment) -> Result<(), String> {
    if !text.contains("srun") || !text.contains("--container-") {
        return Ok(());
    }
    let here = around.absolute(Path::new(slurm.chdir.as_deref().unwrap_or("."))).display().to_string();
    let submitted_in = around.absolute(Path::new(".")).display().to_string();
    let known = [("PWD".to_owned(), Some(here.clone())), ("SLURM_SUBMIT_DIR".to_owned(), Some(submitted_in))];
    let mut shell = ShellVariables { around, assigned: known.into(), used_home: false };
    let (mut images, mut mounts, mut options) = (Vec::new(), Vec::new(), Vec::new());
    for line in text.replace("\\\n", " ").lines().map(str::trim).filter(|line| !line.starts_with('#')) {
        shell.assign(line);
        images.extend(shell.values(line, IMAGE_OPTION));
        mounts.extend(shell.values(line, MOUNTS_OPTION).iter().flat_map(|list| list.split(',').map(str::to_owned)));
        options.extend(line.contains(MOUNT_HOME_OPTION).then(|| MOUNT_HOME_OPTION.to_owned()));
    }
    images.dedup();
    match (has_image, &images[..]) {
        (true, _) | (false, []) => {}
        (false, [image]) => {
            options.push(format!("{IMAGE_OPTION}={image}"));
            // Such a script was written to run outside a container, so it expects its own working directory, not the
            // image's.
            slurm.chdir.get_or_insert(here);
        }
        (false, [one, other, ..]) => {
            return Err(format!(
                "the steps use the images {one} and {other}, but a job can have only one; submit a job for each"
            ));
        }
    }
    let target = |mount: &str| mount.split(':').take(2).last().unwrap_or_default().to_owned();
    let mut all = slurm.mounts.clone();
    for mount in mounts.into_iter().filter(|mount| !mount.is_empty()) {
        match all.iter().find(|other| target(other) == target(&mount)) {
            Some(other) if *other == mount => {}
            Some(other) => {
                return Err(format!(
                    "{MOUNTS_OPTION} has {other} and {mount}, but all steps share the job's mounts; use two targets"
                ));
            }
            None => {
                options.push(format!("{MOUNTS_OPTION}={mount}"));
                all.push(mount);
            }
        }
    }
    if !options.is_empty() {
        slurm.take(&options)?;
        // The script must compute the same paths when it runs.
        slurm.flags.extend(around.var("HOME").filter(|_| shell.used_home).map(|home| format!("--env=HOME={home}")));
    }
    Ok(())
}

/// The variables at a line of the script.
struct ShellVariables<'a> {
    around: &'a CallerEnvironment,
    /// The assigned variables. A value is `None` if it is only known when the script runs.
    assigned: BTreeMap<String, Option<String>>,
    used_home: bool,
}

fn name_at(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len()))
}

impl ShellVariables<'_> {
    /// Follows `NAME=value`, `export NAME=value` and `: "${NAME:=value}"`.
    fn assign(&mut self, line: &str) {
        if let Some(rest) = line.strip_prefix(": ") {
            self.word(rest);
            return;
        }
        let line = ["export ", "readonly ", "local "].iter().find_map(|word| line.strip_prefix(word)).unwrap_or(line);
        let (name, rest) = name_at(line);
        if let Some(value) = rest.strip_prefix('=') {
            let value = self.word(value);
            self.assigned.insert(name.to_owned(), value);
        } else if let Some(more) = rest.strip_prefix("+=") {
            let value = self.variable(name).zip(self.word(more)).map(|(value, more)| value + &more);
            self.assigned.insert(name.to_owned(), value);
        }
    }

    /// Returns the values of an option in a line, as far as they can be known.
    fn values(&mut self, line: &str, option: &str) -> Vec<String> {
        let rests = line.split(" #").next().unwrap_or(line).split(option).skip(1);
        rests.filter_map(|rest| self.word(rest.strip_prefix(['=', ' '])?.trim_start())).collect()
    }

    fn variable(&mut self, name: &str) -> Option<String> {
        self.used_home |= name == "HOME";
        // Variables of an enclosing job will have different values in the new job.
        let of_shell = || self.around.var(name).filter(|_| !name.starts_with("SLURM_"));
        self.assigned.get(name).cloned().unwrap_or_else(of_shell)
    }

    /// Expands the word at the start of a text. `None` if it is empty, or only known when the script runs.
    fn word(&mut self, mut text: &str) -> Option<String> {
        let (mut word, mut quote) = (String::new(), None);
        if let Some(rest) = text.strip_prefix("~/") {
            (word, text) = (self.variable("HOME")? + "/", rest);
        }
        while let Some(c) = text.chars().next() {
            text = &text[c.len_utf8()..];
            match c {
                _ if quote == Some(c) => quote = None,
                _ if quote == Some('\'') => word.push(c),
                // An unmatched quote closes the string that contains the option.
                '"' | '\'' if quote.is_none() && !text.contains(c) => break,
                '"' | '\'' if quote.is_none() => quote = Some(c),
                '$' => word.push_str(&self.expansion(&mut text)?),
                '`' | '\\' => return None,
                ' ' | '\t' | ';' | '&' | '|' | '(' | ')' if quote.is_none() => break,
                _ => word.push(c),
            }
        }
        Some(word).filter(|word| !word.is_empty())
    }

    /// Expands what follows a dollar sign, and advances `text` past it.
    fn expansion(&mut self, text: &mut &str) -> Option<String> {
        if let Some(rest) = text.strip_prefix("(pwd)") {
            *text = rest;
            return self.variable("PWD");
        }
        let Some(inner) = text.strip_prefix('{') else {
            let (name, rest) = name_at(text);
            *text = rest;
            return self.variable(name);
        };
        let mut depth = 1;
        let end = inner.find(|c| {
            depth += i32::from(c == '{') - i32::from(c == '}');
            depth == 0
        })?;
        *text = &inner[end + 1..];
        let (name, rest) = name_at(&inner[..end]);
        if rest.is_empty() {
            return self.variable(name);
        }
        let default = rest.strip_prefix(':').unwrap_or(rest).strip_prefix(['-', '='])?;
        let value = self.variable(name).filter(|value| !value.is_empty()).or_else(|| self.word(default));
        if rest.trim_start_matches(':').starts_with('=') {
            self.assigned.insert(name.to_owned(), value.clone());
        }
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flags(text: &str, has_image: bool) -> Result<String, String> {
        let mut slurm = SbatchOptions::default();
        adopt(text, has_image, &mut slurm, &CallerEnvironment::for_test(&[("HOME", "/h"), ("TAG", "2")], "/here"))?;
        let others = slurm.flags.iter().filter(|flag| !flag.starts_with("--mount")).cloned();
        Ok(others.chain(slurm.mounts.clone()).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn container_options_are_found_in_typical_srun_lines() {
        for (text, wanted) in [
            (
                "srun -l \\\n --container-image=r.io#a/b:1 \\\n --container-mounts /a:/b,/c x",
                "--image=r.io/a/b:1 /a:/b /c",
            ),
            (
                "I=\"a:${TAG}\"\nM=$PWD:/w\nM+=,/d\nsrun --container-image \"$I\" --container-mounts=$M x",
                "--image=a:2 /here:/w /d",
            ),
            (
                ": \"${I:=a:3}\"\nARGS=(\n --container-image $I\n --container-mounts=${D:-$HOME/d}:/d)\nsrun",
                "--image=a:3 --env=HOME=/h /h/d:/d",
            ),
            ("ARGS=\"-l --container-image=a\"\nsrun $ARGS x\nsrun --container-image='a' y", "--image=a"),
            (
                "# srun --container-image=old\nsrun --container-image=$(cat name) --container-mounts=/$SLURM_JOB_ID x",
                "",
            ),
        ] {
            assert_eq!(flags(text, false).unwrap(), wanted, "{text}");
        }
    }

    #[test]
    fn steps_share_one_container() {
        let two = "srun --container-image=a x\nsrun --container-image=b y";
        assert!(flags(two, false).unwrap_err().contains("the images a and b"));
        assert_eq!(flags(two, true).unwrap(), "");
        let twice = "srun --container-mounts=/a:/d x\nsrun --container-mounts=/b:/d y";
        assert!(flags(twice, true).unwrap_err().contains("/a:/d and /b:/d"));
    }
}
