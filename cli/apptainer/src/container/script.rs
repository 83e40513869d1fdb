//! Reads the shell scripts with which images set variables.
//!
//! Most of them only have lines such as `export NAME="value"`. These are interpreted here, which saves starting a shell
//! and also works for images without one. Everything else is left to the image's shell.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

pub(crate) type ShellVariables = BTreeMap<String, String>;

/// Interprets a script that only sets variables. Returns false if it does more; the variables are then in an
/// unspecified state.
pub(crate) fn interpret(script: &str, variables: &mut ShellVariables) -> bool {
    let mut reader = EnvScriptParser::new(script, variables);
    reader.script().is_some()
}

/// Reads a file with variables, whether or not it exports them. Returns false if it contains anything else.
pub(crate) fn interpret_env_file(text: &str, variables: &mut ShellVariables) -> bool {
    let mut reader = EnvScriptParser::new(text, variables);
    let is_read = reader.script().is_some();
    let local = std::mem::take(&mut reader.local);
    variables.extend(local);
    is_read
}

/// Returns the variables that a file sets, whose values may refer to those in `known`. `None` if it contains anything
/// else.
pub(crate) fn assigned(text: &str, known: &ShellVariables) -> Option<ShellVariables> {
    let mut variables = known.clone();
    let mut reader = EnvScriptParser::new(text, &mut variables);
    reader.script()?;
    let EnvScriptParser { local, names, .. } = reader;
    variables.extend(local);
    variables.retain(|name, _| names.contains(name));
    Some(variables)
}

/// Splits a text into words as a shell does, without expanding anything.
pub(crate) fn words(text: &str) -> Option<Vec<String>> {
    let mut variables = ShellVariables::new();
    let mut reader = EnvScriptParser::new(text, &mut variables);
    let mut words = Vec::new();
    loop {
        while reader.left.next_if(|c| c.is_whitespace()).is_some() {}
        if reader.left.peek().is_none() {
            return Some(words);
        }
        words.push(reader.word(false)?);
    }
}

/// Quotes text so that a shell reads it unchanged as a single word.
pub(crate) fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

pub(crate) fn is_name(name: &str) -> bool {
    let begins = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
    begins && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

struct EnvScriptParser<'a> {
    left: Peekable<Chars<'a>>,
    variables: &'a mut ShellVariables,
    /// Variables that are not exported.
    local: ShellVariables,
    /// The names of all variables that were assigned.
    names: Vec<String>,
}

/// The parsing functions return `None` for unsupported syntax.
impl<'a> EnvScriptParser<'a> {
    fn new(text: &'a str, variables: &'a mut ShellVariables) -> Self {
        EnvScriptParser { left: text.chars().peekable(), variables, local: ShellVariables::new(), names: Vec::new() }
    }

    fn script(&mut self) -> Option<()> {
        loop {
            self.blank();
            match self.left.peek() {
                None => return Some(()),
                Some('\n') => {
                    self.left.next();
                }
                Some('#') => while self.left.next_if(|c| *c != '\n').is_some() {},
                Some(_) => self.line()?,
            }
        }
    }

    fn blank(&mut self) {
        while self.left.next_if(|c| matches!(c, ' ' | '\t')).is_some() {}
    }

    fn name(&mut self) -> String {
        let mut name = String::new();
        while let Some(c) = self.left.next_if(|c| c.is_ascii_alphanumeric() || *c == '_') {
            name.push(c);
        }
        name
    }

    /// Parses `NAME=value`, or `export` or `declare -x` with assignments or names.
    fn line(&mut self) -> Option<()> {
        let mut exported = false;
        loop {
            let name = self.name();
            match self.left.peek() {
                Some('=') if is_name(&name) => {
                    self.left.next();
                    let value = match self.left.peek() {
                        None | Some(' ' | '\t' | '\n') => String::new(),
                        Some(_) => self.word(true)?,
                    };
                    self.names.push(name.clone());
                    let is_exported = exported || self.variables.contains_key(&name);
                    let to = if is_exported { &mut *self.variables } else { &mut self.local };
                    to.insert(name, value);
                }
                _ if name == "export" && !exported => exported = true,
                _ if name == "declare" && !exported => {
                    self.blank();
                    for wanted in ['-', 'x'] {
                        self.left.next_if_eq(&wanted)?;
                    }
                    exported = true;
                }
                // A variable that was set earlier, or that has no value.
                _ if exported && is_name(&name) => self.variables.extend(self.local.remove_entry(&name)),
                _ => return None,
            }
            self.blank();
            match self.left.peek() {
                None | Some('\n' | '#') => return Some(()),
                // `NAME=value command` is not an assignment.
                Some(_) if exported => {}
                Some(_) => return None,
            }
        }
    }

    /// Reads a word with its quotes, up to a space or the end of the line.
    fn word(&mut self, expand: bool) -> Option<String> {
        let mut word = String::new();
        while let Some(c) = self.left.next_if(|c| !c.is_whitespace()) {
            match c {
                '\'' => loop {
                    match self.left.next()? {
                        '\'' => break,
                        c => word.push(c),
                    }
                },
                '"' => self.double_quoted(&mut word, expand)?,
                '\\' => match self.left.next()? {
                    '\n' => {}
                    c => word.push(c),
                },
                '$' if self.left.next_if_eq(&'\'').is_some() => self.ansi_quoted(&mut word)?,
                '$' if expand => self.expansion(&mut word)?,
                '$' | '`' | '~' | ';' | '&' | '|' | '<' | '>' | '(' | ')' | '*' | '?' | '[' if expand => return None,
                c => word.push(c),
            }
        }
        Some(word)
    }

    fn double_quoted(&mut self, word: &mut String, expand: bool) -> Option<()> {
        loop {
            match self.left.next()? {
                '"' => return Some(()),
                '\\' => match self.left.next()? {
                    c @ ('"' | '\\' | '$' | '`') => word.push(c),
                    '\n' => {}
                    c => word.extend(['\\', c]),
                },
                '$' if expand => self.expansion(word)?,
                '`' if expand => return None,
                c => word.push(c),
            }
        }
    }

    /// Parses the rest of `$'…'`, in which bash writes control characters.
    fn ansi_quoted(&mut self, word: &mut String) -> Option<()> {
        loop {
            match self.left.next()? {
                '\'' => return Some(()),
                '\\' => word.push(match self.left.next()? {
                    'n' => '\n',
                    't' => '\t',
                    'r' => '\r',
                    'a' => '\x07',
                    'b' => '\x08',
                    'E' | 'e' => '\x1b',
                    'f' => '\x0c',
                    'v' => '\x0b',
                    c @ '0'..='7' => {
                        let mut code = c.to_digit(8)?;
                        while let Some(c) = self.left.next_if(|c| c.is_digit(8) && code < 32) {
                            code = code * 8 + c.to_digit(8)?;
                        }
                        char::from_u32(code)?
                    }
                    c @ ('\\' | '\'' | '"' | '?') => c,
                    _ => return None,
                }),
                c => word.push(c),
            }
        }
    }

    /// Parses the rest of `$NAME`, `${NAME}`, `${NAME:-word}` or `${NAME-word}`.
    fn expansion(&mut self, word: &mut String) -> Option<()> {
        let braces = self.left.next_if_eq(&'{').is_some();
        let name = self.name();
        if !is_name(&name) {
            return None;
        }
        let value = self.variables.get(&name).or_else(|| self.local.get(&name)).cloned();
        if !braces {
            word.push_str(&value.unwrap_or_default());
            return Some(());
        }
        match self.left.next()? {
            '}' => word.push_str(&value.unwrap_or_default()),
            c @ (':' | '-') => {
                if c == ':' {
                    self.left.next_if_eq(&'-')?;
                }
                let mut other = String::new();
                loop {
                    match self.left.next()? {
                        '}' => break,
                        '"' => self.double_quoted(&mut other, true)?,
                        '$' => self.expansion(&mut other)?,
                        '\\' => other.push(self.left.next()?),
                        '`' | '\'' => return None,
                        c => other.push(c),
                    }
                }
                word.push_str(&value.filter(|value| c == '-' || !value.is_empty()).unwrap_or(other));
            }
            _ => return None,
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start() -> ShellVariables {
        ShellVariables::from([("PATH".into(), "/bin".into()), ("EMPTY".into(), String::new())])
    }

    /// Every script that this parser accepts must give the same result in a real shell.
    #[test]
    fn interpreted_scripts_match_real_shell() {
        let script = r#"#!/bin/sh
# A comment with 'quotes
export A="x y" B='it'\''s' C=plain\ word
D="${PATH:-"other"}:/opt"
export D
E="${MISSING:-"a \"quoted\" \$word"}" # behind a line
export F="${EMPTY:-full}" G="${EMPTY-full}" H=$PATH/x I="$PATH" J= K="a\nb" L="two
lines"
export M="${PATH}:${MISSING:-$PATH}"
"#;
        let mut ours = start();
        assert!(interpret(script, &mut ours));
        let output = std::process::Command::new("sh")
            .env_clear()
            .envs(start())
            .args(["-c", &format!("{script}\nexport A B C D E F G H I J K L M; export -p")])
            .output()
            .unwrap();
        let mut theirs = ShellVariables::new();
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(interpret(&text, &mut theirs), "{text}");
        theirs.retain(|name, _| ours.contains_key(name));
        assert_eq!(ours, theirs);
        assert_eq!(ours["B"], "it's");
    }

    #[test]
    fn unsupported_syntax_falls_back_to_shell() {
        for script in [
            "export A=$(date)",
            "A=`date`",
            "if true; then export A=b; fi",
            "export A=b; rm -r x",
            ". /opt/env.sh",
            "A=b command",
            "export A=${B%%x}",
            "export A=*",
            "unset A",
            "export 'A",
        ] {
            assert!(!interpret(script, &mut start()), "{script}");
        }
    }

    #[test]
    fn bash_export_output_is_parsed() {
        let mut found = ShellVariables::new();
        assert!(interpret("declare -x A=\"a\\\"b\\$c\"\ndeclare -x B=$'one\\ntwo\\033'\ndeclare -x C\n", &mut found));
        assert_eq!(found, ShellVariables::from([("A".into(), "a\"b$c".into()), ("B".into(), "one\ntwo\x1b".into())]));
        assert_eq!(words(r#" "/a b" 'c'"d"  $e "#).unwrap(), ["/a b", "cd", "$e"]);
        assert_eq!(words(&quoted("it's")).unwrap(), ["it's"]);
    }
}
