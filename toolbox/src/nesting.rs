//! Measures a text before a parser reads it whose time or memory grows faster than the text.

use std::collections::HashMap;

use saphyr_parser::{Event, Parser};

const MAX_YAML_DEPTH: usize = 64;
const MAX_YAML_VALUES: usize = 1_000_000;

/// A long text counts as several values, as each alias copies it.
const TEXT_BYTES_PER_VALUE: usize = 64;

/// The limit that a YAML file exceeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum YamlLimitError {
    #[error("lists and mappings are nested more than {MAX_YAML_DEPTH} deep")]
    TooDeep,
    #[error("more than {MAX_YAML_VALUES} values in one file, aliases included")]
    TooManyValues,
}

/// Checks a file for `serde_yaml`, which needs quadratic time for nested brackets and copies what aliases refer to.
///
/// # Errors
/// Fails if a limit is exceeded. Syntax errors are left to the parser that follows.
pub fn check_yaml(text: &str) -> Result<(), YamlLimitError> {
    // The parser may scan a whole list before it reports the first value, which takes seconds for the largest files.
    if [',', ':', '\n'].into_iter().any(|separator| text.matches(separator).nth(MAX_YAML_VALUES).is_some()) {
        return Err(YamlLimitError::TooManyValues);
    }

    let mut values = 0;
    let mut anchor_sizes = HashMap::new();
    // For each open collection: its anchor, and the number of values before it.
    let mut open = Vec::new();

    for event in Parser::new_from_str(text) {
        let event = match event {
            Ok((event, _)) => event,
            // The scanner reads ahead, and so reaches its own limit before it reports any collection.
            Err(error) if error.info().contains("recursion limit") => return Err(YamlLimitError::TooDeep),
            // The other parser is more lenient, and may read on.
            Err(_) if bracket_depth(text) > MAX_YAML_DEPTH => return Err(YamlLimitError::TooDeep),
            Err(_) => break,
        };

        match event {
            Event::Scalar(scalar, _, anchor, _) => {
                let size = 1 + scalar.len() / TEXT_BYTES_PER_VALUE;
                anchor_sizes.insert(anchor, size);
                values += size;
            }
            Event::SequenceStart(anchor, _) | Event::MappingStart(anchor, _) => {
                open.push((anchor, values));
                values += 1;
            }
            Event::SequenceEnd | Event::MappingEnd => {
                anchor_sizes.extend(open.pop().map(|(anchor, before)| (anchor, values - before)));
            }
            Event::Alias(anchor) => values += anchor_sizes.get(&anchor).copied().unwrap_or(1),
            _ => {}
        }

        if open.len() > MAX_YAML_DEPTH {
            return Err(YamlLimitError::TooDeep);
        }
        if values > MAX_YAML_VALUES {
            return Err(YamlLimitError::TooManyValues);
        }
    }
    Ok(())
}

/// Returns the nesting depth of brackets. Those in strings count as well, because strings can contain expressions.
pub fn bracket_depth(text: &str) -> usize {
    let mut open = 0_usize;
    let mut deepest = 0;
    for byte in text.bytes() {
        match byte {
            b'(' | b'[' | b'{' => open += 1,
            b')' | b']' | b'}' => open = open.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(open);
    }
    deepest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deep_nesting_is_refused_in_every_style() {
        for level in ["[", "{a: ", "- ", "[']',"] {
            assert_eq!(check_yaml(&level.repeat(100_000)), Err(YamlLimitError::TooDeep), "{level}");
        }
        assert_eq!(check_yaml(&format!("a: '{}'", "[".repeat(1000))), Ok(()));
    }

    #[test]
    fn an_endless_list_is_refused_before_its_syntax_matters() {
        assert_eq!(check_yaml(&format!("][{}", "a,".repeat(2 * MAX_YAML_VALUES))), Err(YamlLimitError::TooManyValues));
    }

    #[test]
    fn aliases_count_as_what_they_copy() {
        let text = |copies| format!("a: &a [{}]\nb: [{}]", "x,".repeat(2000), "*a ,".repeat(copies));

        assert_eq!(check_yaml(&text(10)), Ok(()));
        assert_eq!(check_yaml(&text(1000)), Err(YamlLimitError::TooManyValues));
    }
}
