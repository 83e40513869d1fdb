//! Splits a command line into words like a shell.

/// Why a command line cannot be split into words.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SplitError {
    #[error("the quote {0} is not closed in {1:?}")]
    UnclosedQuote(char, String),
    #[error("{0:?} ends with a backslash")]
    TrailingBackslash(String),
}

/// Splits a text into words. Quotes and backslashes work as in a POSIX shell; nothing is expanded.
///
/// # Errors
/// Fails for an unclosed quote, and for a backslash at the end.
pub fn split(text: &str) -> Result<Vec<String>, SplitError> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            c if c.is_whitespace() => words.extend(word.take()),
            '\'' => {
                let word = word.get_or_insert_default();
                loop {
                    match chars.next() {
                        Some('\'') => break,
                        Some(c) => word.push(c),
                        None => return Err(SplitError::UnclosedQuote('\'', text.into())),
                    }
                }
            }
            '"' => {
                let word = word.get_or_insert_default();
                loop {
                    match chars.next() {
                        Some('"') => break,
                        Some('\\') => match chars.next() {
                            Some(c @ ('"' | '\\' | '$' | '`')) => word.push(c),
                            Some('\n') => {}
                            Some(c) => word.extend(['\\', c]),
                            None => return Err(SplitError::UnclosedQuote('"', text.into())),
                        },
                        Some(c) => word.push(c),
                        None => return Err(SplitError::UnclosedQuote('"', text.into())),
                    }
                }
            }
            '\\' => match chars.next() {
                Some('\n') => {}
                Some(c) => word.get_or_insert_default().push(c),
                None => return Err(SplitError::TrailingBackslash(text.into())),
            },
            c => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_split_like_a_posix_shell() {
        for (text, words) in [
            ("bundle exec thin -p 3000", vec!["bundle", "exec", "thin", "-p", "3000"]),
            ("sh -c 'echo \"hello $HOSTNAME\"'", vec!["sh", "-c", "echo \"hello $HOSTNAME\""]),
            ("a\\ b \"c \\\" d\\n\"", vec!["a b", "c \" d\\n"]),
            ("x'' '' \"\"", vec!["x", "", ""]),
            ("", vec![]),
            (" \n ", vec![]),
        ] {
            assert_eq!(split(text).unwrap(), words, "{text}");
        }
        for text in ["'", "\"", "a\\", "\"\\"] {
            assert!(split(text).is_err(), "{text}");
        }
    }
}
