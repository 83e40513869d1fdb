//! Patterns of `${name#pattern}` and similar expansions: `*` matches any text, `?` any character.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PatternToken {
    Literal(char),
    One,
    Any,
}

#[derive(Clone, Debug)]
pub(super) struct ExpansionPattern(Vec<PatternToken>);

impl ExpansionPattern {
    /// Creates a pattern from pieces; those with the flag set are literal text.
    pub fn new<'a>(pieces: impl Iterator<Item = (&'a str, bool)>) -> Self {
        let part = |c: char, literal: bool| match c {
            '*' if !literal => PatternToken::Any,
            '?' if !literal => PatternToken::One,
            c => PatternToken::Literal(c),
        };
        Self(pieces.flat_map(|(text, literal)| text.chars().map(move |c| part(c, literal))).collect())
    }

    /// Returns all lengths at which the pattern matches the beginning of the text, ascending.
    fn prefixes(&self, text: &[char]) -> Vec<usize> {
        // reachable[i]: the parts so far match text[..i].
        let mut reachable = vec![false; text.len() + 1];
        reachable[0] = true;
        for part in &self.0 {
            let mut next = vec![false; text.len() + 1];
            let mut any = false;
            for index in 0..=text.len() {
                match part {
                    PatternToken::Any => {
                        any |= reachable[index];
                        next[index] = any;
                    }
                    PatternToken::One => next[index] = index > 0 && reachable[index - 1],
                    PatternToken::Literal(c) => {
                        next[index] = index > 0 && reachable[index - 1] && text[index - 1] == *c
                    }
                }
            }
            reachable = next;
        }
        reachable.iter().enumerate().filter(|(_, reached)| **reached).map(|(length, _)| length).collect()
    }

    fn reversed(&self) -> Self {
        Self(self.0.iter().rev().copied().collect())
    }
}

fn pick(lengths: &[usize], longest: bool) -> Option<usize> {
    if longest { lengths.last().copied() } else { lengths.first().copied() }
}

/// The maximum number of steps for a match, which corresponds to a few tenths of a second.
const MAX_MATCH_STEPS: usize = 50_000_000;

/// Why a pattern was not applied.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PatternLimitError {
    /// A text with this many characters would need too many steps.
    Slow(usize),
    /// The result would be longer than allowed.
    Long,
}

impl ExpansionPattern {
    fn cost(&self, text: usize, starts: usize) -> Result<(), PatternLimitError> {
        let steps = text.saturating_mul(self.0.len()).saturating_mul(starts);
        if steps > MAX_MATCH_STEPS { Err(PatternLimitError::Slow(text)) } else { Ok(()) }
    }

    /// Returns the length of the longest match at the beginning of the text.
    fn longest(&self, text: &[char]) -> Option<usize> {
        if self.0.contains(&PatternToken::Any) {
            return self.prefixes(text).last().copied();
        }
        let fits = |(part, c): (&PatternToken, &char)| *part == PatternToken::One || *part == PatternToken::Literal(*c);
        (text.len() >= self.0.len() && self.0.iter().zip(text).all(fits)).then_some(self.0.len())
    }
}

pub(super) fn trim_prefix(text: &str, pattern: &ExpansionPattern, longest: bool) -> Result<String, PatternLimitError> {
    let chars: Vec<char> = text.chars().collect();
    pattern.cost(chars.len(), 1)?;
    let length = pick(&pattern.prefixes(&chars), longest).unwrap_or(0);
    Ok(chars.into_iter().skip(length).collect())
}

pub(super) fn trim_suffix(text: &str, pattern: &ExpansionPattern, longest: bool) -> Result<String, PatternLimitError> {
    let reversed: Vec<char> = text.chars().rev().collect();
    pattern.cost(reversed.len(), 1)?;
    let length = pick(&pattern.reversed().prefixes(&reversed), longest).unwrap_or(0);
    Ok(text.chars().take(reversed.len() - length).collect())
}

/// Replaces the longest match at each position, the first one or all; the result has at most `most` bytes.
pub(super) fn replace(
    text: &str,
    pattern: &ExpansionPattern,
    replacement: &str,
    all: bool,
    most: usize,
) -> Result<String, PatternLimitError> {
    let chars: Vec<char> = text.chars().collect();
    pattern.cost(chars.len(), if pattern.0.contains(&PatternToken::Any) { chars.len() } else { 1 })?;
    let mut out = String::new();
    let mut at = 0;
    let mut done = false;
    while at <= chars.len() {
        let rest = chars.get(at..).unwrap_or_default();
        let matched = if done { None } else { pattern.longest(rest) };
        match matched {
            Some(length) if length > 0 || chars.is_empty() => {
                out.push_str(replacement);
                done = !all;
                at += length.max(1);
            }
            _ => {
                out.extend(rest.first());
                at += 1;
            }
        }
        if out.len() > most {
            return Err(PatternLimitError::Long);
        }
    }
    Ok(out)
}
