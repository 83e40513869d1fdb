use std::error::Error;

/// Formats an error and its causes as one line. A cause that the text already contains is not repeated.
pub fn chain(error: &dyn Error) -> String {
    with_causes(error.to_string(), error.source())
}

/// Appends causes to a text that already says what failed.
pub fn with_causes(mut text: String, mut cause: Option<&dyn Error>) -> String {
    while let Some(error) = cause {
        let next = error.to_string();
        if !text.contains(&next) {
            text.push_str(": ");
            text.push_str(&next);
        }
        cause = error.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{0}")]
    struct NestedError(&'static str, #[source] Option<Box<NestedError>>);

    #[test]
    fn chain_joins_causes_without_repeating_them() {
        let layer = |text, cause: Option<NestedError>| NestedError(text, cause.map(Box::new));
        let disk = || layer("no space left", None);
        for (error, text) in [
            (disk(), "no space left"),
            (layer("cannot write a", Some(disk())), "cannot write a: no space left"),
            (layer("cannot write a: no space left", Some(disk())), "cannot write a: no space left"),
            (layer("pull", Some(layer("write", Some(disk())))), "pull: write: no space left"),
        ] {
            assert_eq!(chain(&error), text);
        }
        assert_eq!(with_causes("job 1".into(), Some(&disk())), "job 1: no space left");
    }
}
