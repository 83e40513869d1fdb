//! Defines the flags of a struct with `#[derive(Flags)]` for clap.
//!
//! `Flags` replaces clap's derive `Args` and has the same attributes: `flatten`, `subcommand` on an `Option`, `skip`, `id`,
//! `value_enum`, `default_value_t = …`, `long` and `short` with or without a value, and `method = value` for any other
//! method of [`Arg`] or [`Command`]. A field is a `bool`, an `Option`, a `Vec` or a single value.
//!
//! clap's derive generates a chain of calls for each of the 1,200 flags, and a second one for updating parsed values,
//! which Hoist never does. `Flags` generates a row of a table, which compiles in a fraction of the time.

use std::any::Any;

use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Command, Error, Subcommand, builder::ValueParser, error::ErrorKind};

/// A field of the struct.
pub enum Row {
    Flag(Flag),
    /// Adds the flags of another struct.
    Flattened(fn(Command) -> Command),
    /// Adds subcommands.
    Commands(fn(Command) -> Command),
}

/// A flag, or a positional argument if it has neither a long nor a short name.
pub struct Flag {
    pub id: &'static str,
    pub kind: Kind,
    pub long: Option<&'static str>,
    pub short: Option<char>,
    pub value_name: &'static str,
    pub help: Option<&'static str>,
    pub long_help: Option<&'static str>,
    pub parser: fn() -> ValueParser,
    /// Applies the rarer settings.
    pub finish: Option<fn(Arg) -> Arg>,
}

/// The number of values that a flag's field holds.
pub enum Kind {
    Switch,
    Optional,
    Required,
    List,
}

/// Adds a struct's rows to a command.
pub fn add(command: Command, name: &'static str, rows: &[Row]) -> Command {
    let mut group = ArgGroup::new(name).multiple(true);
    if !rows.iter().any(|row| matches!(row, Row::Flattened(_))) {
        for row in rows {
            if let Row::Flag(flag) = row {
                group = group.arg(flag.id);
            }
        }
    }
    rows.iter().fold(command.group(group), |command, row| match row {
        Row::Flag(flag) => command.arg(flag.to_arg()),
        Row::Flattened(add) | Row::Commands(add) => add(command),
    })
}

impl Flag {
    fn to_arg(&self) -> Arg {
        let mut arg = Arg::new(self.id).value_name(self.value_name).value_parser((self.parser)()).short(self.short);
        if let Some(long) = self.long {
            arg = arg.long(long);
        }
        if let Some(help) = self.help {
            arg = arg.help(help).long_help(self.long_help);
        }
        arg = match self.kind {
            Kind::Switch => arg.action(ArgAction::SetTrue),
            Kind::Optional => arg.action(ArgAction::Set),
            Kind::Required => arg.action(ArgAction::Set).required(true),
            Kind::List if arg.is_positional() => arg.action(ArgAction::Append).num_args(1..),
            Kind::List => arg.action(ArgAction::Append),
        };
        match self.finish {
            Some(finish) => finish(arg),
            None => arg,
        }
    }
}

/// Takes the subcommand, if one of this type was given.
pub fn optional_command<T: Subcommand>(matches: &mut ArgMatches) -> Result<Option<T>, Error> {
    let is_given = matches.subcommand_name().is_some_and(T::has_subcommand);
    is_given.then(|| T::from_arg_matches_mut(matches)).transpose()
}

/// Takes the value of a flag that is required or has a default.
pub fn single<T: Any + Clone + Send + Sync>(matches: &mut ArgMatches, id: &str) -> Result<T, Error> {
    matches.remove_one(id).ok_or_else(|| Error::raw(ErrorKind::MissingRequiredArgument, format!("{id} is required")))
}

/// Takes all values of a flag.
pub fn list<T: Any + Clone + Send + Sync>(matches: &mut ArgMatches, id: &str) -> Vec<T> {
    matches.remove_many(id).map(Iterator::collect).unwrap_or_default()
}

pub fn refuse_update() -> Result<(), Error> {
    Err(Error::raw(ErrorKind::InvalidValue, "parsed flags cannot be updated"))
}

#[cfg(test)]
mod tests {
    use clap::{Args, FromArgMatches};

    use super::*;

    /// Defines the same structs with each derive.
    macro_rules! twice {
        ($($item:tt)*) => {
            #[expect(dead_code, reason = "the fields are compared as text")]
            mod ours {
                use hoist_macros::Flags as Derived;
                $($item)*
            }
            #[expect(dead_code, reason = "the fields are compared as text")]
            mod theirs {
                use clap::Args as Derived;
                $($item)*
            }
        };
    }

    twice! {
        /// Run something.
        ///
        /// A second paragraph,
        /// on two lines.
        #[derive(Debug, Derived)]
        #[command(after_help = "Example")]
        pub struct Outer {
            /// A switch...
            #[arg(short, long)]
            dry_run: bool,
            #[arg(long, num_args = 0..=1, require_equals = true, default_value = "true", action = clap::ArgAction::Set)]
            detach: bool,
            /// A choice.
            ///
            /// More about it.
            #[arg(short = 'T', long, value_enum, default_value = "auto")]
            r#type: crate::ProgressMode,
            #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
            count: u16,
            #[arg(skip)]
            skipped: u8,
            #[command(flatten)]
            inner: Inner,
            name: String,
            #[command(subcommand)]
            command: Option<super::Next>,
        }

        #[derive(Debug, Derived)]
        #[command(next_help_heading = "Inner")]
        pub struct Inner {
            #[arg(long = "file", id = "files", value_name = "FILE", value_delimiter = ',')]
            paths: Vec<std::path::PathBuf>,
            #[arg(long)]
            limit: Option<i64>,
            #[arg(short, long)]
            _never_read: bool,
        }

        #[derive(Debug, Derived)]
        pub struct Words {
            #[arg(required = true)]
            words: Vec<String>,
        }
    }

    #[derive(Debug, Subcommand)]
    enum Next {
        Stop,
    }

    /// Returns the definition, and the outcome of each line.
    fn describe<T: Args + FromArgMatches + std::fmt::Debug>(lines: &[&str]) -> Vec<String> {
        let command = T::augment_args(Command::new("test").no_binary_name(true));
        let outcomes = lines.iter().map(|line| match command.clone().try_get_matches_from(line.split_whitespace()) {
            Ok(matches) => format!("{:?}", T::from_arg_matches(&matches).unwrap()),
            Err(error) => error.to_string(),
        });
        outcomes.chain([format!("{command:#?}")]).collect()
    }

    #[test]
    fn flags_are_defined_and_parsed_as_with_clap_s_derive() {
        let lines = [
            "",
            "web",
            "web stop",
            "-d --detach=false -T json --count 9 --file a,b --file c --limit=-1 web",
            "--count 0 web",
            "--limit many web",
            "--type none web",
            "--skipped 1 web",
            "-h",
            "--help",
        ];
        assert_eq!(describe::<ours::Outer>(&lines), describe::<theirs::Outer>(&lines));
        assert_eq!(describe::<ours::Words>(&lines), describe::<theirs::Words>(&lines));
    }
}
