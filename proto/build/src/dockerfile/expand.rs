//! Expands variables and quotes in words, as described in the reference's "Environment replacement".

use super::pattern;

/// Why a word cannot be expanded. The caller adds the file and the position.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExpandError {
    #[error("found no closing {0} in {1:?}")]
    Open(char, String),
    #[error("found ${{}} with no name in {0:?}, expected ${{NAME}}")]
    NoName(String),
    #[error("found unsupported modifier {0:?} in {1:?}, expected one of - + ? :- :+ :? # ## % %% / //")]
    Modifier(String, String),
    /// `${NAME?message}` for a variable that is not set (or, with `:?`, is empty).
    #[error("{0}: {1}")]
    Required(String, String),
    #[error("found expansions nested more than {0} deep")]
    Deep(usize),
    #[error("found a word that expands to more than {0} MiB")]
    Long(usize),
    #[error("found a value of {0} characters, which is too long for this pattern")]
    Slow(usize),
}

/// An expanded word, and the unset variables that it uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpandedWord {
    pub text: String,
    /// The unset variables in order of appearance, without duplicates and without those that have a default.
    pub unset: Vec<String>,
}

/// The expansion of words. Two words of the same instruction must use the same lookup function.
#[derive(Clone, Copy, Debug)]
pub struct Lexer {
    escape: char,
    quotes: QuoteHandling,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum QuoteHandling {
    /// Quotes are removed, as in an instruction's words.
    Removed,
    /// Quotes are ordinary characters, as in a heredoc; the escape character only has an effect before `$`, itself and
    /// a newline.
    Kept,
}

const MAX_EXPANSION_DEPTH: usize = 50;

/// The maximum number of bytes after expansion: variables that contain variables grow fast.
const MAX_EXPANDED_WORD_BYTES: usize = 8 << 20;

impl Lexer {
    /// Returns a lexer for the words of instructions; `escape` is the file's escape character.
    pub fn new(escape: char) -> Self {
        Self { escape, quotes: QuoteHandling::Removed }
    }

    /// Returns a lexer for a heredoc of `COPY` or `ADD` whose delimiter is not quoted.
    pub fn heredoc() -> Self {
        Self { escape: '\\', quotes: QuoteHandling::Kept }
    }

    /// Returns the word with its variables expanded and its quotes removed. An unset variable becomes empty.
    ///
    /// # Errors
    /// If a quote or brace is not closed, a modifier does not exist, or a variable required by `?` is not set.
    pub fn expand(&self, word: &str, lookup: &dyn Fn(&str) -> Option<String>) -> Result<String, ExpandError> {
        Ok(self.expand_tracking_unset(word, lookup)?.text)
    }

    /// Like [`Lexer::expand`], and also returns which variables were not set.
    ///
    /// # Errors
    /// See [`Lexer::expand`].
    pub fn expand_tracking_unset(
        &self,
        word: &str,
        lookup: &dyn Fn(&str) -> Option<String>,
    ) -> Result<ExpandedWord, ExpandError> {
        let mut walk = WordExpander::new(self, word, lookup);
        walk.until(None, 0)?;
        Ok(ExpandedWord { text: walk.out.concat(), unset: walk.unset })
    }

    /// Splits the expanded text into words. White space outside quotes separates them, even if it comes from a
    /// variable; an empty word is kept only if it was quoted. For `EXPOSE`.
    ///
    /// # Errors
    /// See [`Lexer::expand`].
    pub fn expand_fields(
        &self,
        text: &str,
        lookup: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Vec<String>, ExpandError> {
        let mut walk = WordExpander::new(self, text, lookup);
        walk.until(None, 0)?;
        let mut fields = Vec::new();
        let mut field: Option<String> = None;
        for piece in walk.out.pieces {
            match piece {
                ExpandedPiece::Quoted(text) => field.get_or_insert_default().push_str(&text),
                ExpandedPiece::Plain(text) => {
                    for c in text.chars() {
                        match c.is_whitespace() {
                            true => fields.extend(field.take()),
                            false => field.get_or_insert_default().push(c),
                        }
                    }
                }
            }
        }
        fields.extend(field);
        Ok(fields)
    }
}

impl From<pattern::PatternLimitError> for ExpandError {
    fn from(refused: pattern::PatternLimitError) -> Self {
        match refused {
            pattern::PatternLimitError::Slow(characters) => Self::Slow(characters),
            pattern::PatternLimitError::Long => Self::Long(MAX_EXPANDED_WORD_BYTES >> 20),
        }
    }
}

enum ExpandedPiece {
    /// Text in which white space separates words.
    Plain(String),
    Quoted(String),
}

#[derive(Default)]
struct ExpansionBuffer {
    pieces: Vec<ExpandedPiece>,
    bytes: usize,
}

impl ExpansionBuffer {
    fn plain(&mut self, text: &str) {
        self.bytes += text.len();
        match self.pieces.last_mut() {
            Some(ExpandedPiece::Plain(last)) => last.push_str(text),
            _ => self.pieces.push(ExpandedPiece::Plain(text.to_owned())),
        }
    }

    fn quoted(&mut self, text: &str) {
        self.bytes += text.len();
        match self.pieces.last_mut() {
            Some(ExpandedPiece::Quoted(last)) => last.push_str(text),
            _ => self.pieces.push(ExpandedPiece::Quoted(text.to_owned())),
        }
    }

    fn add(&mut self, quoted: bool, text: &str) {
        match quoted {
            true => self.quoted(text),
            false => self.plain(text),
        }
    }

    fn concat(&self) -> String {
        self.pieces.iter().map(|(ExpandedPiece::Plain(text) | ExpandedPiece::Quoted(text))| text.as_str()).collect()
    }
}

struct WordExpander<'a> {
    lexer: &'a Lexer,
    word: &'a str,
    chars: std::iter::Peekable<std::str::Chars<'a>>,
    lookup: &'a dyn Fn(&str) -> Option<String>,
    out: ExpansionBuffer,
    unset: Vec<String>,
}

impl<'a> WordExpander<'a> {
    fn new(lexer: &'a Lexer, word: &'a str, lookup: &'a dyn Fn(&str) -> Option<String>) -> Self {
        Self { lexer, word, chars: word.chars().peekable(), lookup, out: ExpansionBuffer::default(), unset: Vec::new() }
    }

    fn open(&self, closing: char) -> ExpandError {
        ExpandError::Open(closing, self.word.to_owned())
    }

    /// Expands up to the closing character outside quotes, and consumes that; without `stop`, expands to the end.
    fn until(&mut self, stop: Option<char>, depth: usize) -> Result<(), ExpandError> {
        if depth > MAX_EXPANSION_DEPTH {
            return Err(ExpandError::Deep(MAX_EXPANSION_DEPTH));
        }
        while let Some(c) = self.chars.next() {
            match c {
                _ if Some(c) == stop => return Ok(()),
                '\'' if self.lexer.quotes == QuoteHandling::Removed => self.single_quoted()?,
                '"' if self.lexer.quotes == QuoteHandling::Removed => self.double_quoted(depth)?,
                '$' => self.dollar(false, depth)?,
                _ if c == self.lexer.escape => self.escaped(),
                c => self.out.plain(c.encode_utf8(&mut [0; 4])),
            }
        }
        stop.map_or(Ok(()), |stop| Err(self.open(stop)))
    }

    fn escaped(&mut self) {
        let escape = self.lexer.escape;
        if self.lexer.quotes == QuoteHandling::Removed {
            if let Some(c) = self.chars.next() {
                self.out.quoted(c.encode_utf8(&mut [0; 4]));
            }
            return;
        }
        match self.chars.peek().copied() {
            Some('\n') => drop(self.chars.next()),
            Some(c) if c == '$' || c == escape || c == '`' => {
                self.chars.next();
                self.out.quoted(c.encode_utf8(&mut [0; 4]));
            }
            _ => self.out.quoted(escape.encode_utf8(&mut [0; 4])),
        }
    }

    fn single_quoted(&mut self) -> Result<(), ExpandError> {
        self.out.quoted("");
        loop {
            match self.chars.next() {
                Some('\'') => return Ok(()),
                Some(c) => self.out.quoted(c.encode_utf8(&mut [0; 4])),
                None => return Err(self.open('\'')),
            }
        }
    }

    fn double_quoted(&mut self, depth: usize) -> Result<(), ExpandError> {
        let escape = self.lexer.escape;
        self.out.quoted("");
        loop {
            match self.chars.next() {
                Some('"') => return Ok(()),
                Some('$') => self.dollar(true, depth)?,
                Some(c) if c == escape => match self.chars.peek().copied() {
                    Some(next) if next == '"' || next == '$' || next == escape => {
                        self.chars.next();
                        self.out.quoted(next.encode_utf8(&mut [0; 4]));
                    }
                    Some(_) => self.out.quoted(c.encode_utf8(&mut [0; 4])),
                    None => return Err(self.open('"')),
                },
                Some(c) => self.out.quoted(c.encode_utf8(&mut [0; 4])),
                None => return Err(self.open('"')),
            }
        }
    }

    fn name(&mut self) -> String {
        let mut name = String::new();
        match self.chars.peek().copied() {
            // `$1`, `$@` and similar names are a single character, as in a shell.
            Some(c) if c.is_ascii_digit() || "@*#?-$!".contains(c) => {
                name.push(c);
                self.chars.next();
            }
            Some(c) if c == '_' || c.is_ascii_alphabetic() => {
                while let Some(c) = self.chars.next_if(|c| *c == '_' || c.is_ascii_alphanumeric()) {
                    name.push(c);
                }
            }
            _ => {}
        }
        name
    }

    fn dollar(&mut self, quoted: bool, depth: usize) -> Result<(), ExpandError> {
        if self.chars.next_if_eq(&'{').is_none() {
            let special = self.chars.peek().is_some_and(|c| "-$!".contains(*c));
            let name = if special { String::new() } else { self.name() };
            if name.is_empty() {
                self.out.quoted("$");
                return Ok(());
            }
            let value = self.value(&name);
            return self.add(quoted, &value);
        }
        let name = self.name();
        if name.is_empty() {
            return match self.chars.peek() {
                None => Err(self.open('}')),
                Some(_) => Err(ExpandError::NoName(self.word.to_owned())),
            };
        }
        let Some(first) = self.chars.next() else { return Err(self.open('}')) };
        let value = match first {
            '}' => self.value(&name),
            ':' => match self.chars.next() {
                Some(c @ ('-' | '+' | '?')) => self.conditional(&name, c, true, depth)?,
                Some(c) => return Err(ExpandError::Modifier(format!(":{c}"), self.word.to_owned())),
                None => return Err(self.open('}')),
            },
            c @ ('-' | '+' | '?') => self.conditional(&name, c, false, depth)?,
            c @ ('#' | '%') => {
                let longest = self.chars.next_if_eq(&c).is_some();
                let pattern = self.pattern('}', depth)?;
                let value = self.value(&name);
                match c {
                    '#' => pattern::trim_prefix(&value, &pattern, longest)?,
                    _ => pattern::trim_suffix(&value, &pattern, longest)?,
                }
            }
            '/' => {
                let all = self.chars.next_if_eq(&'/').is_some();
                let pattern = self.pattern('/', depth)?;
                let replacement = self.nested('}', depth)?;
                pattern::replace(&self.value(&name), &pattern, &replacement, all, MAX_EXPANDED_WORD_BYTES)?
            }
            c => return Err(ExpandError::Modifier(c.to_string(), self.word.to_owned())),
        };
        self.add(quoted, &value)
    }

    /// Adds the value of a variable.
    fn add(&mut self, quoted: bool, value: &str) -> Result<(), ExpandError> {
        self.out.add(quoted, value);
        if self.out.bytes > MAX_EXPANDED_WORD_BYTES {
            Err(ExpandError::Long(MAX_EXPANDED_WORD_BYTES >> 20))
        } else {
            Ok(())
        }
    }

    fn value(&mut self, name: &str) -> String {
        (self.lookup)(name).unwrap_or_else(|| {
            if !self.unset.iter().any(|known| known == name) {
                self.unset.push(name.to_owned());
            }
            String::new()
        })
    }

    fn conditional(&mut self, name: &str, kind: char, or_empty: bool, depth: usize) -> Result<String, ExpandError> {
        let unset = self.unset.len();
        let word = self.nested('}', depth)?;
        let value = (self.lookup)(name).filter(|value| !or_empty || !value.is_empty());
        match (kind, value) {
            ('-', None) => Ok(word),
            // Unset variables in an unused alternative do not matter.
            ('-' | '?', Some(value)) => {
                self.unset.truncate(unset);
                Ok(value)
            }
            ('+', Some(_)) => Ok(word),
            ('+', None) => {
                self.unset.truncate(unset);
                Ok(String::new())
            }
            (_, _) => {
                let message = match (word.is_empty(), or_empty) {
                    (false, _) => word,
                    (true, true) => "not set or empty, expected a value".to_owned(),
                    (true, false) => "not set, expected a value".to_owned(),
                };
                Err(ExpandError::Required(name.to_owned(), message))
            }
        }
    }

    /// Returns the expanded text up to the closing character.
    fn nested(&mut self, stop: char, depth: usize) -> Result<String, ExpandError> {
        let outer = std::mem::take(&mut self.out);
        self.until(Some(stop), depth + 1)?;
        Ok(std::mem::replace(&mut self.out, outer).concat())
    }

    /// Like [`WordExpander::nested`], but for a pattern; an escaped or quoted `*` or `?` is an ordinary character.
    fn pattern(&mut self, stop: char, depth: usize) -> Result<pattern::ExpansionPattern, ExpandError> {
        let outer = std::mem::take(&mut self.out);
        self.until(Some(stop), depth + 1)?;
        let inner = std::mem::replace(&mut self.out, outer);
        Ok(pattern::ExpansionPattern::new(inner.pieces.iter().map(|piece| match piece {
            ExpandedPiece::Plain(text) => (text.as_str(), false),
            ExpandedPiece::Quoted(text) => (text.as_str(), true),
        })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lookup(name: &str) -> Option<String> {
        let value = match name {
            "foo" => "bar",
            "empty" => "",
            "str" => "foobarbaz",
            "star" => "a*b*c",
            "two" => "a  b",
            "path" => "/usr/local/lib",
            _ => return None,
        };
        Some(value.to_owned())
    }

    fn expand(word: &str) -> String {
        Lexer::new('\\').expand(word, &lookup).unwrap_or_else(|error| format!("error: {error}"))
    }

    #[test]
    fn all_expansion_forms_are_supported() {
        for (word, expanded) in [
            ("", ""),
            ("$foo/${foo}x", "bar/barx"),
            ("$foo_x", ""),
            ("\\$foo \\${foo}", "$foo ${foo}"),
            ("'$foo' \"$foo\" \"\\$foo\" \"a\\b\\\\\"", "$foo bar $foo a\\b\\"),
            ("a\\b\\", "ab"),
            ("${none:-d}${empty:-e}${empty-f}${foo:-g}", "debar"),
            ("${none-$foo}${none:-${none2:-x}}", "barx"),
            ("${foo:+y}${empty:+n}${empty+y}${none+n}", "yy"),
            ("${foo:?m}${foo?}", "barbar"),
            ("${none:-\"a}b\"}", "a}b"),
            ("$", "$"),
            ("$ a$-$$", "$ a$-$$"),
            ("$1$@", ""),
            ("${str#f*b}", "arbaz"),
            ("${str##f*b}", "az"),
            ("${str%b*}", "foobar"),
            ("${str%%b*}", "foo"),
            ("${str/ba/fo}", "fooforbaz"),
            ("${str//ba/fo}", "fooforfoz"),
            ("${str//b?/-$foo-}", "foo-bar-r-bar-z"),
            ("${str#x}${str%x}", "foobarbazfoobarbaz"),
            ("${star#a\\*}|${star//\\*/+}|${star%%\"*\"c}", "b*c|a+b+c|a*b"),
            ("${path##*/}", "lib"),
            ("${path%/*}", "/usr/local"),
            ("${path/\\//_}", "_usr/local/lib"),
            ("${empty/*/x}", "x"),
        ] {
            assert_eq!(expand(word), expanded, "{word}");
        }
    }

    #[test]
    fn invalid_expansions_are_reported() {
        for (word, message) in [
            ("'a", "error: found no closing ' in \"'a\""),
            ("\"a", "error: found no closing \" in \"\\\"a\""),
            ("${foo", "error: found no closing } in \"${foo\""),
            ("${foo:-a", "error: found no closing } in \"${foo:-a\""),
            ("${}", "error: found ${} with no name in \"${}\", expected ${NAME}"),
            ("${foo/a", "error: found no closing / in \"${foo/a\""),
            ("${none:?give it}", "error: none: give it"),
            ("${none?}", "error: none: not set, expected a value"),
            ("${empty:?}", "error: empty: not set or empty, expected a value"),
        ] {
            assert_eq!(expand(word), message, "{word}");
        }
        assert!(expand("${foo:x}").starts_with("error: found unsupported modifier \":x\""));
        assert!(expand("${foo!}").starts_with("error: found unsupported modifier \"!\""));
        assert!(expand(&"${x:-".repeat(200)).contains("nested"));
    }

    #[test]
    fn expansion_size_and_time_are_limited() {
        let large = |name: &str| match name {
            "a" => Some("ab".repeat(2_000_000)),
            "short" => Some("ab".repeat(1000)),
            _ => None,
        };
        let expand = |word: &str| Lexer::new('\\').expand(word, &large).map(|text| text.len());
        assert_eq!(expand("$a"), Ok(4_000_000));
        for word in ["$a$a$a", "${a:+$a$a$a}", "${a//a/$short}"] {
            assert_eq!(expand(word), Err(ExpandError::Long(8)), "{word}");
        }
        assert_eq!(expand("${a//a/xyz}"), Ok(8_000_000));
        assert_eq!(expand("${short//a*b/}"), Ok(0));
        for word in ["${a//a*/}", "${a#$short}"] {
            assert_eq!(expand(word), Err(ExpandError::Slow(4_000_000)), "{word}");
        }
    }

    #[test]
    fn expansion_uses_the_configured_escape_character() {
        assert_eq!(Lexer::new('`').expand("c:\\$foo\\`$foo", &lookup), Ok("c:\\bar\\$foo".into()));
    }

    #[test]
    fn heredocs_keep_quotes() {
        let content = "\"$foo\" '${foo}' \\$foo \\n \\\\ it's\\\n on";
        assert_eq!(Lexer::heredoc().expand(content, &lookup), Ok("\"bar\" 'bar' $foo \\n \\ it's on".into()));
    }

    #[test]
    fn fields_are_split_after_expansion() {
        let fields = |text: &str| Lexer::new('\\').expand_fields(text, &lookup).unwrap();
        assert_eq!(fields("80 $two \"$two\" x$empty $empty ''"), ["80", "a", "b", "a  b", "x", ""]);
        assert_eq!(fields("a\\ b  c"), ["a b", "c"]);
    }

    #[test]
    fn unset_variables_are_reported() {
        let noted =
            Lexer::new('\\').expand_tracking_unset("$a ${b:-x} $a ${foo:+$c} ${foo:-$d} $foo", &lookup).unwrap();
        assert_eq!(noted.unset, ["a", "c"]);
    }

    proptest::proptest! {
        #[test]
        fn expansion_never_panics(word in "[$\\{\\}:+?#%/*\\\\'\"a-c -]{0,40}") {
            let _ = Lexer::new('\\').expand(&word, &lookup);
            let _ = Lexer::heredoc().expand_fields(&word, &lookup);
        }
    }
}
