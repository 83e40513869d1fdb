//! Splits the value of a flag such as `--mount` into its comma-separated fields.

/// Splits text at commas. A field in double quotes can contain commas, and `""` for a quote. Returns `None` if a quote is
/// not closed.
pub fn split_quoted_list(text: &str) -> Option<Vec<String>> {
    let (fields, is_closed) = split(text, |_| true);
    is_closed.then_some(fields)
}

/// Like [`split_quoted_list`], for lists of paths: a quote inside a field is a part of it, and an open one ends with the
/// text.
pub fn split_quoted_paths(text: &str) -> Vec<String> {
    split(text, str::is_empty).0
}

/// Splits text at commas. `opens` receives the field so far, and returns whether a quote at that point starts a quoted
/// section.
fn split(text: &str, opens: fn(&str) -> bool) -> (Vec<String>, bool) {
    let (mut fields, mut field, mut quoted) = (Vec::new(), String::new(), false);
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '"' if quoted && chars.peek() == Some(&'"') => field.extend(chars.next()),
            '"' if quoted || opens(&field) => quoted = !quoted,
            ',' if !quoted => fields.push(std::mem::take(&mut field)),
            c => field.push(c),
        }
    }
    fields.push(field);
    (fields, !quoted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_protect_commas() {
        assert_eq!(split_quoted_list(r#"a,"b,""c""",d="e,f""#).unwrap(), ["a", r#"b,"c""#, "d=e,f"]);
        assert_eq!(split_quoted_list(r#"a,"b"#), None);
        assert_eq!(split_quoted_paths(r#"src=/a"b,"dst=/c,d""#), [r#"src=/a"b"#, "dst=/c,d"]);
    }
}
