//! Parses and fills columns in Slurm's two formats: `%.18i %9P` and `JobID%20,State`.

use crate::failure::Failure;

/// A column, or the text between two columns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlurmColumn {
    /// The field name; empty for literal text.
    pub field: String,
    /// The column's heading, or the text itself.
    pub heading: String,
    /// The width; 0 means that it fits the value.
    pub width: usize,
    pub right: bool,
}

/// The format specifiers, each with its field and heading.
pub type FormatSpecifiers = &'static [(char, &'static str, &'static str)];

/// Parses `%.18i|%j`.
///
/// # Errors
/// Returns an error for an unknown specifier.
pub fn parse_specifiers(program: &str, format: &str, known: FormatSpecifiers) -> Result<Vec<SlurmColumn>, Failure> {
    let mut columns = Vec::new();
    let mut rest = format;
    while let Some((before, after)) = rest.split_once('%') {
        columns.push(text(before));
        let right = after.starts_with('.');
        let after = after.trim_start_matches('.');
        let digits = after.len() - after.trim_start_matches(|c: char| c.is_ascii_digit()).len();
        let letter = after[digits..].chars().next();
        if letter == Some('%') {
            columns.push(text("%"));
            rest = &after[digits + 1..];
            continue;
        }
        let found = known.iter().find(|(known, ..)| Some(*known) == letter);
        let (letter, field, heading) = found.ok_or_else(|| {
            let all: String = known.iter().map(|(letter, ..)| *letter).collect();
            let typed = letter.map(String::from).unwrap_or_default();
            Failure::usage(format!(
                "{program}: %{typed} in the format {format:?} is not supported; supported letters: {all}"
            ))
        })?;
        let width = after[..digits].parse().unwrap_or(0);
        columns.push(SlurmColumn { field: (*field).to_owned(), heading: (*heading).to_owned(), width, right });
        rest = &after[digits + letter.len_utf8()..];
    }
    columns.push(text(rest));
    columns.retain(|column| !column.field.is_empty() || !column.heading.is_empty());
    Ok(columns)
}

fn text(text: &str) -> SlurmColumn {
    SlurmColumn { field: String::new(), heading: text.to_owned(), width: 0, right: false }
}

/// Parses `JobID%20,State` or `JobID:20,State`.
pub fn parse_field_list(format: &str, mark: char, usual: usize) -> Vec<SlurmColumn> {
    let names = format.split(',').map(str::trim).filter(|name| !name.is_empty());
    let column = |name: &str| {
        let (field, width) = name.split_once(mark).unwrap_or((name, ""));
        // `%-20` is aligned to the left, `:.20` to the right.
        let right = if mark == '%' { !width.starts_with('-') } else { width.starts_with('.') };
        let width = width.trim_start_matches(['-', '.']).parse().unwrap_or(usual);
        SlurmColumn { field: field.to_owned(), heading: field.to_owned(), width, right }
    };
    names.map(column).collect()
}

/// Formats a line, with each value truncated or padded to the width of its column.
pub fn line(columns: &[SlurmColumn], value: impl Fn(&SlurmColumn) -> String) -> String {
    let cell = |column: &SlurmColumn| {
        if column.field.is_empty() {
            return column.heading.clone();
        }
        let text = value(column);
        let width = column.width;
        let cut: String = if width == 0 { text } else { text.chars().take(width).collect() };
        if column.right { format!("{cut:>width$}") } else { format!("{cut:<width$}") }
    };
    columns.iter().map(cell).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn specifier_and_field_list_formats_are_parsed() {
        const TEST_SPECIFIERS: FormatSpecifiers = &[('i', "jobid", "JOBID"), ('j', "name", "NAME")];
        let columns = parse_specifiers("squeue", "%.6i|%3j%%", TEST_SPECIFIERS).unwrap();
        let value = |column: &SlurmColumn| if column.field == "jobid" { "12".into() } else { "trainer".into() };
        assert_eq!(line(&columns, value), "    12|tra%");
        assert!(parse_specifiers("squeue", "%Q", TEST_SPECIFIERS).unwrap_err().message.contains("%Q"));
        let columns = parse_field_list("JobID%5,name%-9", '%', 10);
        assert_eq!(line(&columns, |column| column.field.chars().take(4).collect()), " JobIname     ");
    }
}
