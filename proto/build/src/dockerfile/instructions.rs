//! Parses the arguments of each instruction, as described in its section of Docker's Dockerfile reference.

use std::ops::Range;

use hoist_toolbox::unit::go_duration;

use super::{
    AddInstruction, ArgDecl, CommandForm, CopyArguments, CopyInstruction, CopySource, Error, FromInstruction,
    Healthcheck, Heredoc, Instruction, InstructionKind, NameValuePair, NetworkMode, RunInstruction, SecurityMode,
    SpannedWord,
    flags::InstructionFlags,
    mount,
    text::InstructionText,
    words::{closest_match, json_array, length_before_comment},
};

/// The shortest duration other than 0 in a health check, in nanoseconds.
const MIN_HEALTHCHECK_DURATION_NS: u64 = 1_000_000;

/// Refuses instructions that are not allowed in `ONBUILD`.
pub(super) fn check_trigger(trigger: &Instruction) -> Result<(), Error> {
    match trigger.kind {
        InstructionKind::From(_) | InstructionKind::Maintainer(_) | InstructionKind::Onbuild(_) => {
            let message = format!("found {} in ONBUILD, expected another instruction", trigger.name());
            Err(Error::at(trigger.keyword.span, message))
        }
        _ => Ok(()),
    }
}

/// An instruction, split into the parts that all instructions have in common.
pub(super) struct InstructionParser<'t> {
    pub text: &'t InstructionText,
    /// The arguments after the flags.
    pub rest: Range<usize>,
    pub escape: char,
    pub keyword: &'t SpannedWord,
    pub name: &'t str,
    pub flags: InstructionFlags<'t>,
}

impl InstructionParser<'_> {
    pub fn kind(&mut self, heredocs: &[Heredoc]) -> Result<InstructionKind, Error> {
        Ok(match self.name {
            "FROM" => InstructionKind::From(self.from()?),
            "ARG" => InstructionKind::Arg(self.arg()?),
            "ENV" => InstructionKind::Env(self.pairs()?),
            "LABEL" => InstructionKind::Label(self.pairs()?),
            "RUN" => InstructionKind::Run(self.run(heredocs)?),
            "COPY" => {
                let from = self.flags.word("from")?;
                if let Some(from) = from.as_ref().filter(|from| from.text.contains('$')) {
                    return Err(Error::at(
                        from.span,
                        "found a variable in --from, which does not expand variables; name a stage for it with FROM … AS and use \
                         that name",
                    ));
                }
                let parents = self.flags.flag("parents")?.unwrap_or_default();
                InstructionKind::Copy(CopyInstruction { transfer: self.transfer(heredocs)?, from, parents })
            }
            "ADD" => InstructionKind::Add(AddInstruction {
                checksum: self.flags.word("checksum")?,
                keep_git_dir: self.flags.flag("keep-git-dir")?.unwrap_or_default(),
                unpack: self.flags.flag("unpack")?,
                transfer: self.transfer(heredocs)?,
            }),
            "CMD" => InstructionKind::Cmd(self.command(true)?),
            "ENTRYPOINT" => InstructionKind::Entrypoint(self.command(true)?),
            "SHELL" => match self.json_array()? {
                Some(words) if !words.is_empty() => InstructionKind::Shell(words),
                _ => return Err(self.wrong("a JSON array such as [\"/bin/sh\", \"-c\"]")),
            },
            "HEALTHCHECK" => InstructionKind::Healthcheck(self.healthcheck()?),
            "EXPOSE" => InstructionKind::Expose(self.words("a port such as 80 or 53/udp")?),
            "VOLUME" => InstructionKind::Volume(self.volume()?),
            "USER" => InstructionKind::User(self.single("a user, or user:group")?),
            "WORKDIR" => InstructionKind::Workdir(self.single("a path")?),
            "STOPSIGNAL" => InstructionKind::Stopsignal(self.single("a signal such as SIGTERM")?),
            _ => InstructionKind::Maintainer(self.single("a name")?),
        })
    }

    fn source(&self) -> &str {
        self.text.text.get(self.rest.clone()).unwrap_or_default()
    }

    /// Returns the arguments if they are a JSON array. A comment may follow it, except in `RUN`, where
    /// `[ "$A" ] # comment` is a valid command for a shell.
    fn json_array(&self) -> Result<Option<Vec<SpannedWord>>, Error> {
        let length = length_before_comment(self.source()).filter(|_| self.name != "RUN");
        json_array(self.text, self.rest.start..length.map_or(self.rest.end, |length| self.rest.start + length))
    }

    /// Returns the error for missing or invalid arguments.
    fn wrong(&self, expected: &str) -> Error {
        match self.rest.is_empty() {
            true => Error::at(self.keyword.span, format!("found {} with no argument, expected {expected}", self.name)),
            false => Error::at(
                self.text.span(self.rest.clone()),
                format!("found {} {}, expected {expected}", self.name, self.source()),
            ),
        }
    }

    fn single(&self, expected: &str) -> Result<SpannedWord, Error> {
        if self.rest.is_empty() {
            return Err(self.wrong(expected));
        }
        Ok(self.text.word(self.rest.clone()))
    }

    fn words(&self, expected: &str) -> Result<Vec<SpannedWord>, Error> {
        if self.rest.is_empty() {
            return Err(self.wrong(expected));
        }
        Ok(self.text.fields(self.rest.clone()).into_iter().map(|field| self.text.word(field)).collect())
    }

    fn from(&mut self) -> Result<FromInstruction, Error> {
        let platform = self.flags.word("platform")?;
        let mut words = self.words("an image or a stage")?;
        let image = words.remove(0);
        let alias = match words.as_slice() {
            [] => None,
            [keyword, name] if keyword.text.eq_ignore_ascii_case("as") => {
                let lower = name.text.to_lowercase();
                let mut chars = lower.chars();
                let starts = chars.next().is_some_and(|c| c.is_ascii_lowercase());
                if !starts || !chars.all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_.".contains(c)) {
                    return Err(Error::at(
                        name.span,
                        format!(
                            "found stage name {:?}, expected a letter and then letters, digits, dots, dashes or \
                             underscores",
                            name.text
                        ),
                    ));
                }
                Some((keyword.clone(), name.clone()))
            }
            [keyword] if keyword.text.eq_ignore_ascii_case("as") => {
                return Err(Error::at(keyword.span, "found AS at the end of FROM, expected a stage name after it"));
            }
            [first, .., last] | [first @ last] => {
                let near = closest_match(&first.text, ["AS"]);
                return Err(Error::at(
                    first.span.to(last.span),
                    format!("found {:?} after the image of FROM, expected AS NAME or nothing", first.text),
                )
                .suggest(near));
            }
        };
        Ok(FromInstruction { platform, image, alias })
    }

    fn arg(&self) -> Result<Vec<ArgDecl>, Error> {
        let fields = self.text.quoted_fields(self.rest.clone(), self.escape);
        if fields.is_empty() {
            return Err(self.wrong("NAME or NAME=DEFAULT"));
        }
        let mut args = Vec::new();
        for field in fields {
            let (name, default) = self.assignment(field.clone());
            if name.text.is_empty() {
                return Err(Error::at(self.text.span(field), "found ARG without a name, expected NAME=DEFAULT"));
            }
            args.push(ArgDecl { name, default });
        }
        Ok(args)
    }

    /// Splits `name=value`; there is no value if the field is only a name.
    fn assignment(&self, field: Range<usize>) -> (SpannedWord, Option<SpannedWord>) {
        let source = self.text.text.get(field.clone()).unwrap_or_default();
        match source.find('=') {
            Some(equals) => (
                self.text.word(field.start..field.start + equals),
                Some(self.text.word(field.start + equals + 1..field.end)),
            ),
            None => (self.text.word(field), None),
        }
    }

    fn pairs(&self) -> Result<Vec<NameValuePair>, Error> {
        let fields = self.text.quoted_fields(self.rest.clone(), self.escape);
        let expected = "NAME=VALUE";
        let Some(first) = fields.first().cloned() else { return Err(self.wrong(expected)) };
        if !self.text.text.get(first.clone()).unwrap_or_default().contains('=') {
            let name = self.text.word(first.clone());
            let value = self.text.trim(first.end..self.rest.end);
            if value.is_empty() {
                return Err(Error::at(
                    name.span,
                    format!("found {} {} without a value, expected {}=VALUE", self.name, name.text, name.text),
                ));
            }
            return Ok(vec![NameValuePair { name, value: self.text.word(value), legacy: true }]);
        }
        let mut pairs = Vec::new();
        for field in fields {
            let (name, value) = self.assignment(field);
            let Some(value) = value else {
                return Err(Error::at(
                    name.span,
                    format!(
                        "found {:?} without = in {}, expected {expected}; put quotes around a value with spaces",
                        name.text, self.name
                    ),
                ));
            };
            if name.text.is_empty() {
                return Err(Error::at(
                    name.span.to(value.span),
                    format!("found {} with an empty name, expected {expected}", self.name),
                ));
            }
            pairs.push(NameValuePair { name, value, legacy: false });
        }
        Ok(pairs)
    }

    fn command(&self, may_be_empty_array: bool) -> Result<CommandForm, Error> {
        if self.rest.is_empty() {
            return Err(self.wrong("a command"));
        }
        match self.json_array()? {
            Some(words) if !words.is_empty() || may_be_empty_array => Ok(CommandForm::Exec(words)),
            Some(_) => Err(self.wrong("a command in the JSON array")),
            None => Ok(CommandForm::Shell(self.text.word(self.rest.clone()))),
        }
    }

    fn run(&mut self, heredocs: &[Heredoc]) -> Result<RunInstruction, Error> {
        let mut mounts = Vec::new();
        for (value, span) in self.flags.values("mount")? {
            mounts.push(mount::mount(&value, span)?);
        }
        let network = match self.flags.word("network")? {
            None => None,
            Some(word) => {
                let known = ["default", "none", "host"];
                let mode = match word.text.as_str() {
                    "default" => NetworkMode::Default,
                    "none" => NetworkMode::None,
                    "host" => NetworkMode::Host,
                    other => {
                        return Err(Error::at(
                            word.span,
                            format!("found --network={other}, expected default, none or host"),
                        )
                        .suggest(closest_match(other, known)));
                    }
                };
                Some((mode, word.span))
            }
        };
        let security = match self.flags.word("security")? {
            None => None,
            Some(word) => {
                let known = ["sandbox", "insecure"];
                let mode = match word.text.as_str() {
                    "sandbox" => SecurityMode::Sandbox,
                    "insecure" => SecurityMode::Insecure,
                    other => {
                        return Err(Error::at(
                            word.span,
                            format!("found --security={other}, expected sandbox or insecure"),
                        )
                        .suggest(closest_match(other, known)));
                    }
                };
                Some((mode, word.span))
            }
        };
        let mut devices = Vec::new();
        for (value, span) in self.flags.values("device")? {
            devices.push(mount::device(&value, span)?);
        }
        let command = self.command(false)?;
        Ok(RunInstruction { mounts, network, security, devices, command, heredocs: heredocs.to_vec() })
    }

    fn transfer(&mut self, heredocs: &[Heredoc]) -> Result<CopyArguments, Error> {
        let chown = self.flags.word("chown")?;
        let chmod = self.flags.word("chmod")?;
        let link = self.flags.flag("link")?.unwrap_or_default();
        let exclude = self.flags.words("exclude")?;
        let expected = "at least one source and a destination";
        let array = self.json_array()?;
        let exec_form = array.is_some();
        // A quoted heredoc delimiter may contain spaces; other words end at a space even within quotes.
        let words = match array {
            Some(words) => words,
            None if heredocs.is_empty() => self.words(expected)?,
            None => {
                let fields = self.text.quoted_fields(self.rest.clone(), self.escape);
                fields.into_iter().map(|field| self.text.word(field)).collect()
            }
        };
        let (Some(destination), true) = (words.last().cloned(), words.len() >= 2) else {
            return Err(self.wrong(expected));
        };
        if let Some(heredoc) = heredocs.iter().find(|heredoc| heredoc.span == destination.span) {
            return Err(Error::at(
                heredoc.span,
                format!("found a heredoc as the destination of {}, expected a path", self.name),
            ));
        }
        let sources = words.iter().take(words.len() - 1).map(|word| {
            let heredoc = heredocs.iter().find(|heredoc| heredoc.span == word.span && !exec_form);
            heredoc.cloned().map_or_else(|| CopySource::Path(word.clone()), CopySource::Heredoc)
        });
        Ok(CopyArguments { sources: sources.collect(), destination, chown, chmod, link, exclude, exec_form })
    }

    fn volume(&self) -> Result<Vec<SpannedWord>, Error> {
        let words = match self.json_array()? {
            Some(words) => words,
            None => self.words("a path")?,
        };
        match words.iter().find(|word| word.text.trim().is_empty()) {
            Some(empty) => Err(Error::at(empty.span, "found an empty VOLUME, expected a path")),
            None if words.is_empty() => Err(self.wrong("a path")),
            None => Ok(words),
        }
    }

    fn healthcheck(&mut self) -> Result<Healthcheck, Error> {
        let mut times = [0; 4];
        for (slot, name) in times.iter_mut().zip(["interval", "timeout", "start-period", "start-interval"]) {
            if let Some(word) = self.flags.word(name)? {
                let time = go_duration(&word.text).and_then(|time| u64::try_from(time).ok());
                *slot = time.filter(|time| *time == 0 || *time >= MIN_HEALTHCHECK_DURATION_NS).ok_or_else(|| {
                    Error::at(
                        word.span,
                        format!("found --{name}={}, expected 0 or at least 1ms, such as 30s or 1m30s", word.text),
                    )
                })?;
            }
        }
        let [interval_ns, timeout_ns, start_period_ns, start_interval_ns] = times;
        let retries = match self.flags.word("retries")? {
            None => 0,
            Some(word) => word.text.parse().map_err(|_| {
                Error::at(word.span, format!("found --retries={}, expected a non-negative number", word.text))
            })?,
        };
        let source = self.source();
        let length = source.find(char::is_whitespace).unwrap_or(source.len());
        let word = source.get(..length).unwrap_or_default().to_ascii_uppercase();
        let form = self.text.word(self.rest.start..self.rest.start + length);
        let arguments = self.text.trim(self.rest.start + length..self.rest.end);
        match word.as_str() {
            "NONE" if arguments.is_empty() => Ok(Healthcheck::None),
            "NONE" => {
                Err(Error::at(self.text.span(arguments), "found arguments after HEALTHCHECK NONE, expected none"))
            }
            "CMD" if arguments.is_empty() => Err(Error::at(form.span, "found HEALTHCHECK CMD without a command")),
            "CMD" => {
                self.rest = arguments;
                let command = self.command(false)?;
                Ok(Healthcheck::Cmd { command, interval_ns, timeout_ns, start_period_ns, start_interval_ns, retries })
            }
            _ => Err(self.wrong("CMD command or NONE").suggest(closest_match(&word, ["CMD", "NONE"]))),
        }
    }
}
