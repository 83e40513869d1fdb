//! Parses command lines like Slurm's commands: `-hu ann`, `--format=%i`, `-o %i`.

use super::super::options::by_long_name;
use crate::failure::Failure;

/// An option: its letter, which may be empty, its name, and whether it has a value.
pub type OptionSpec = (&'static str, &'static str, bool);

/// The given options by name, and the other arguments.
#[derive(Debug, Default)]
pub struct ParsedOptions {
    given: Vec<(&'static str, String)>,
    pub rest: Vec<String>,
}

impl ParsedOptions {
    /// Parses a command line.
    ///
    /// # Errors
    /// Returns an error if an option is unknown or its value is missing.
    pub fn read(program: &str, words: &[String], known: &'static [OptionSpec]) -> Result<Self, Failure> {
        let mut options = Self::default();
        let mut words = words.iter();
        while let Some(word) = words.next() {
            let unknown = || {
                let names: Vec<String> = known.iter().map(|(_, name, _)| format!("--{name}")).collect();
                Failure::usage(format!("{program}: {word} is not supported"))
                    .hint(format!("supported options: {}", names.join(", ")))
            };
            if let Some(long) = word.strip_prefix("--").filter(|long| !long.is_empty()) {
                let (name, value) = long.split_once('=').map_or((long, None), |(name, value)| (name, Some(value)));
                let (_, name, takes) = by_long_name(known, name, |(_, name, _)| name).ok_or_else(unknown)?;
                let value = match value {
                    None if *takes => words.next().cloned().ok_or_else(|| missing(program, word))?,
                    value => value.unwrap_or_default().to_owned(),
                };
                options.given.push((*name, value));
                continue;
            }
            let Some(mut letters) = word.strip_prefix('-').filter(|letters| !letters.is_empty() && *letters != "-")
            else {
                options.rest.push(word.clone());
                continue;
            };
            while let Some(letter) = letters.chars().next() {
                let (letter, after) = letters.split_at(letter.len_utf8());
                let (_, name, takes) = known.iter().find(|(known, ..)| *known == letter).ok_or_else(unknown)?;
                if !takes {
                    options.given.push((*name, String::new()));
                    letters = after;
                    continue;
                }
                let value = match after.strip_prefix('=').unwrap_or(after) {
                    "" => words.next().cloned().ok_or_else(|| missing(program, word))?,
                    value => value.to_owned(),
                };
                options.given.push((*name, value));
                break;
            }
        }
        Ok(options)
    }

    /// Lets variables such as `SQUEUE_FORMAT` set the options that the command line has not set.
    pub fn with_variables(mut self, variables: &[(&str, &'static str)]) -> Self {
        for (variable, name) in variables {
            let value = std::env::var(variable).ok().filter(|value| !value.is_empty() && !self.has(name));
            self.given.extend(value.map(|value| (*name, value)));
        }
        self
    }

    pub fn has(&self, name: &str) -> bool {
        self.given.iter().any(|(given, _)| *given == name)
    }

    /// Returns the last value of an option.
    pub fn value(&self, name: &str) -> Option<&str> {
        self.given.iter().rev().find(|(given, _)| *given == name).map(|(_, value)| value.as_str())
    }

    /// Returns all values of an option, each of which may itself be a list.
    pub fn list(&self, name: &str) -> Option<Vec<String>> {
        let values: Vec<&String> =
            self.given.iter().filter(|(given, _)| *given == name).map(|(_, value)| value).collect();
        let words = || values.iter().flat_map(|value| split(value)).collect();
        (!values.is_empty()).then(words)
    }
}

fn missing(program: &str, word: &str) -> Failure {
    Failure::usage(format!("{program}: {word} needs a value"))
}

/// Splits at commas, but not inside brackets: `12_[1,3],14`.
pub fn split(list: &str) -> Vec<String> {
    let mut depth = 0_i32;
    let parts = list.split(move |c: char| {
        depth += i32::from(c == '[') - i32::from(c == ']');
        c == ',' && depth == 0
    });
    parts.map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_long_options_are_parsed() {
        const TEST_OPTIONS: &[OptionSpec] = &[("h", "noheader", false), ("o", "format", true), ("j", "jobs", true)];
        let read = |line: &str| {
            ParsedOptions::read("squeue", &line.split(' ').map(str::to_owned).collect::<Vec<_>>(), TEST_OPTIONS)
        };
        let options = read("-ho%i|%T --jobs 1,2_[3,4] -j=5 rest").unwrap();
        assert!(options.has("noheader") && options.rest == ["rest"]);
        assert_eq!(options.value("format"), Some("%i|%T"));
        assert_eq!(options.list("jobs").unwrap(), ["1", "2_[3,4]", "5"]);
        assert!(read("-x").is_err() && read("--jobs").is_err() && read("--nosuch=1").is_err());
    }
}
