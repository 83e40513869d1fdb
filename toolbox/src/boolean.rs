/// Parses a boolean as in Docker's flags, options and queries: `true`, `t`, `1` and their opposites, in any case.
pub fn parse_bool(text: &str) -> Option<bool> {
    let is = |words: [&str; 3]| words.iter().any(|word| text.eq_ignore_ascii_case(word));
    if is(["true", "t", "1"]) {
        Some(true)
    } else if is(["false", "f", "0"]) {
        Some(false)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::parse_bool;

    #[test]
    fn docker_boolean_spellings_are_parsed() {
        for (words, value) in [
            (["true", "True", "TRUE", "t", "T", "1"], Some(true)),
            (["false", "False", "FALSE", "f", "F", "0"], Some(false)),
            (["", "yes", "on", " true", "2", "tru"], None),
        ] {
            for word in words {
                assert_eq!(parse_bool(word), value, "{word:?}");
            }
        }
    }
}
