//! Aligns columns like Docker, and leaves some out to fit the terminal. No cell is ever cut.

/// Spaces between columns.
const COLUMN_GAP: usize = 3;
/// The minimum width of a column, including the gap.
const MIN_COLUMN_WIDTH: usize = 10;

/// Aligns lines whose cells are separated by tabs. With a width, leaves out the columns in `may_drop`, in that order,
/// until the lines fit.
pub fn align(lines: &[String], width: Option<usize>, may_drop: &[usize]) -> String {
    align_at_least(MIN_COLUMN_WIDTH, lines, width, may_drop)
}

/// Like [`align`], with a minimum width for columns, including the gap.
pub fn align_at_least(narrowest: usize, lines: &[String], width: Option<usize>, may_drop: &[usize]) -> String {
    let fits = |text: &String| width.is_none_or(|width| text.lines().all(|line| line.chars().count() <= width));
    let mut attempts = (0..may_drop.len()).map(|count| aligned(narrowest, lines, &may_drop[..count]));
    attempts.find(fits).unwrap_or_else(|| aligned(narrowest, lines, may_drop))
}

fn aligned(narrowest: usize, lines: &[String], dropped: &[usize]) -> String {
    let rows: Vec<Vec<&str>> = lines
        .iter()
        .map(|line| {
            line.split('\t').enumerate().filter(|(at, _)| !dropped.contains(at)).map(|(_, cell)| cell).collect()
        })
        .collect();
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let widest = |column: usize| rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max();
    let widths: Vec<usize> =
        (0..columns).map(|column| (widest(column).unwrap_or(0) + COLUMN_GAP).max(narrowest)).collect();
    let mut out = String::new();
    for row in &rows {
        let mut line = String::new();
        for (cell, width) in row.iter().zip(&widths) {
            line.push_str(cell);
            line.push_str(&" ".repeat(width - cell.chars().count()));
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
    fn columns_are_left_out_in_order_and_never_cut() {
        let lines = ["ID\tCOMMAND\tNAMES".to_owned(), "abc\t\"a very long command line\"\tweb".to_owned()];
        assert_eq!(
            align(&lines, None, &[1, 0]),
            "ID        COMMAND                      NAMES\nabc       \"a very long command line\"   web\n"
        );
        assert_eq!(align(&lines, Some(36), &[1, 0]), "ID        NAMES\nabc       web\n");
        assert_eq!(align(&lines, Some(2), &[1, 0]), "NAMES\nweb\n");
    }
}
