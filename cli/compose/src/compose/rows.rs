//! Prints lists in the format requested with `--format`: a table, JSON lines or a Go template.

use hoist_cli_base::{
    CommandResult, Context, Exit,
    format::{ListLayout, ListRow},
};
use serde_json::Value;

/// Prints rows as a table with these columns (heading, field), or in the given format.
pub fn print(context: &Context, format: &str, columns: &[(&str, &str)], rows: &[Value]) -> CommandResult {
    print_rows(context, Some(format), columns, &[], rows.iter().map(row).collect())
}

/// Returns a row with the fields of a JSON object.
pub fn row(object: &Value) -> ListRow {
    let fields = object.as_object().into_iter().flatten();
    fields.fold(ListRow::new(), |out, (name, value)| out.set(name, value.clone()))
}

/// Like [`print`], with `others` as further columns that a template can select.
pub fn print_rows(
    context: &Context,
    format: Option<&str>,
    columns: &[(&str, &str)],
    others: &[(&str, &str)],
    rows: Vec<ListRow>,
) -> CommandResult {
    let headings: Vec<(&str, &str)> = columns.iter().chain(others).map(|(heading, field)| (*field, *heading)).collect();
    let cells: Vec<String> = columns.iter().map(|(_, field)| format!("{{{{.{field}}}}}")).collect();
    let list = ListLayout {
        headings: &headings,
        columns: &cells.join("\t"),
        quiet: "",
        may_drop: &["Command", "RunningFor", "Service", "Image"],
    };
    list.print(context.printer, format, false, false, rows)?;
    Ok(Exit::OK)
}

/// Aligns columns, with three spaces between them and no trailing spaces.
pub fn columns(titles: &[String], rows: &[Vec<String>]) -> String {
    let mut widths: Vec<usize> = titles.iter().map(|title| title.chars().count()).collect();
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (*width).max(cell.chars().count());
        }
    }
    let mut out = String::new();
    for row in std::iter::once(titles).chain(rows.iter().map(Vec::as_slice)) {
        let line: String = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}   ")).collect();
        out.push_str(line.trim_end());
        out.push('\n');
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_columns_are_aligned() {
        let titles = ["NAME".to_owned(), "STATUS".to_owned()];
        let rows = [vec!["web".to_owned(), "running(2)".to_owned()], vec!["a-long-name".to_owned(), String::new()]];
        assert_eq!(columns(&titles, &rows), "NAME          STATUS\nweb           running(2)\na-long-name\n");
    }
}
