//! Aligns columns like Docker, and truncates them to fit the terminal.

/// Spaces between columns.
const COLUMN_GAP: usize = 3;
/// The minimum width of a column, including the gap.
const MIN_COLUMN_WIDTH: usize = 10;
/// The minimum width to which a column is truncated.
const MIN_TRUNCATED_WIDTH: usize = 12;

/// Aligns lines whose cells are separated by tabs. With a width, truncates the columns in `may_cut`, the widest first,
/// until the lines fit.
pub fn align(lines: &[String], width: Option<usize>, may_cut: &[usize]) -> String {
    align_at_least(MIN_COLUMN_WIDTH, lines, width, may_cut)
}

/// Like [`align`], with a minimum width for columns, including the gap.
pub fn align_at_least(narrowest: usize, lines: &[String], width: Option<usize>, may_cut: &[usize]) -> String {
    let rows: Vec<Vec<&str>> = lines.iter().map(|line| line.split('\t').collect()).collect();
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let mut widths: Vec<usize> = (0..columns)
        .map(|column| rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max().unwrap_or(0))
        .collect();
    if let Some(width) = width {
        let total = |widths: &[usize]| {
            let last = widths.len().saturating_sub(1);
            widths
                .iter()
                .enumerate()
                .map(|(at, w)| if at == last { *w } else { (w + COLUMN_GAP).max(narrowest) })
                .sum::<usize>()
        };
        while total(&widths) > width {
            let Some(&widest) = may_cut
                .iter()
                .filter(|at| widths.get(**at).is_some_and(|w| *w > MIN_TRUNCATED_WIDTH))
                .max_by_key(|at| widths[**at])
            else {
                break;
            };
            widths[widest] -= 1;
        }
    }
    let mut out = String::new();
    for row in &rows {
        let mut line = String::new();
        for (at, cell) in row.iter().enumerate() {
            let length = cell.chars().count();
            let cell = if length > widths[at] {
                let mut short: String = cell.chars().take(widths[at] - 1).collect();
                short.push('…');
                short
            } else {
                (*cell).to_owned()
            };
            line.push_str(&cell);
            if at + 1 < row.len() {
                let column = (widths[at] + COLUMN_GAP).max(narrowest);
                line.push_str(&" ".repeat(column - length.min(widths[at])));
            }
        }
        out.push_str(line.trim_end());
        out.push('\n');
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_and_truncated_only_where_allowed() {
        let lines = ["ID\tCOMMAND\tNAMES".to_owned(), "abc\t\"a very long command line\"\tweb".to_owned()];
        assert_eq!(
            align(&lines, None, &[]),
            "ID        COMMAND                      NAMES\nabc       \"a very long command line\"   web\n"
        );
        assert_eq!(
            align(&lines, Some(36), &[1]),
            "ID        COMMAND              NAMES\nabc       \"a very long comm…   web\n"
        );
    }
}
