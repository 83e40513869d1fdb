//! Tables, which are filtered, sorted and divided into pages on the server.

use std::cmp::Ordering;

use askama::Template;
use hoist_proto::clock::Timestamp;

use crate::{
    access::may_act,
    frame::render,
    list_query::PageQuery,
    text::{age, count, plain},
};

/// Rows on a page.
const ROWS_PER_PAGE: usize = 100;
/// Tables with at most this many rows need no filter field.
const MAX_ROWS_WITHOUT_FILTER: usize = 10;

/// Longer texts are cut off in the columns of the class `short`.
const SHORT_COLUMN_CHARS: usize = 24;

/// The meaning of a state, for its colour and its sign.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum StatusTone {
    Bad,
    Warn,
    Busy,
    Good,
    #[default]
    Idle,
}

impl StatusTone {
    /// Returns the class of the style sheet.
    pub fn class(self) -> &'static str {
        match self {
            Self::Bad => "bad",
            Self::Warn => "warn",
            Self::Busy => "busy",
            Self::Good => "good",
            Self::Idle => "idle",
        }
    }
}

/// A column's heading, and how its cells are shown.
#[derive(Debug, Clone, Copy)]
pub struct TableColumn {
    pub title: &'static str,
    /// `number`, or `short` for one line; `wide` or `wider` if the column is left out on narrower screens.
    pub class: &'static str,
}

pub const fn column(title: &'static str, class: &'static str) -> TableColumn {
    TableColumn { title, class }
}

/// A cell: a text with an optional link, and a smaller text below it.
#[derive(Debug, Clone, Default)]
pub struct TableCell {
    pub text: String,
    pub below: String,
    pub link: String,
    /// The full text, if the page may truncate it.
    pub title: String,
    /// The status tone, for cells that show a state.
    pub tone: Option<StatusTone>,
    /// The sort key, if the cell is not sorted by its text.
    order: Option<f64>,
}

impl From<String> for TableCell {
    fn from(text: String) -> Self {
        Self { text, ..Self::default() }
    }
}

impl From<&str> for TableCell {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl TableCell {
    pub fn link(text: impl Into<String>, link: impl Into<String>) -> Self {
        Self { text: text.into(), link: link.into(), ..Self::default() }
    }

    pub fn state(tone: StatusTone, text: impl Into<String>) -> Self {
        Self { text: text.into(), tone: Some(tone), order: Some(f64::from(tone as u8)), ..Self::default() }
    }

    /// Creates a cell with a formatted number and its sort key.
    pub fn number(text: impl Into<String>, order: f64) -> Self {
        Self { text: text.into(), order: Some(order), ..Self::default() }
    }

    pub fn ago(time: Timestamp, now: Timestamp) -> Self {
        Self::number(format!("{} ago", age(time, now)), -(time.as_second() as f64))
    }

    /// Adds a tooltip.
    pub fn titled(self, title: String) -> Self {
        Self { title, ..self }
    }

    pub fn below(self, below: impl Into<String>) -> Self {
        Self { below: below.into(), ..self }
    }

    fn compare(&self, other: &Self) -> Ordering {
        match (self.order, other.order) {
            (Some(one), Some(two)) => one.total_cmp(&two),
            (one, two) if one.is_some() != two.is_some() => one.is_some().cmp(&two.is_some()),
            _ => self.text.to_lowercase().cmp(&other.text.to_lowercase()),
        }
    }

    fn contains(&self, words: &str) -> bool {
        self.text.to_lowercase().contains(words) || self.below.to_lowercase().contains(words)
    }

    fn plain_text(&self) -> String {
        plain(&self.text)
    }

    fn plain_below(&self) -> String {
        plain(&self.below)
    }

    fn class(&self) -> &'static str {
        self.tone.map_or("", StatusTone::class)
    }

    /// Returns the tooltip of a cell in a narrow column.
    fn hint(&self) -> &str {
        if self.title.is_empty() && self.text.len().max(self.below.len()) > SHORT_COLUMN_CHARS {
            &self.text
        } else {
            &self.title
        }
    }
}

/// A button that changes something.
#[derive(Debug, Clone)]
pub struct ActionButton {
    /// The action: `Restart`.
    pub text: &'static str,
    /// The action's target.
    pub to: String,
    /// The path of the form.
    pub path: String,
}

/// A row. It is named by its first cell with a link.
#[derive(Debug, Clone, Default)]
pub struct TableRow {
    pub cells: Vec<TableCell>,
    pub buttons: Vec<ActionButton>,
}

/// A table before it is filtered and sorted. Columns in which no row has anything are left out.
#[derive(Debug)]
pub struct DataTable {
    /// The noun for one row, in lower case.
    pub noun: &'static str,
    pub columns: &'static [TableColumn],
    pub rows: Vec<TableRow>,
    /// The text shown instead of an empty table, with commands in quotation marks.
    pub empty: &'static str,
}

/// Divides sentences at their quotation marks; every second part is a command.
pub fn with_commands(text: &str) -> Vec<(bool, &str)> {
    text.split('"').enumerate().map(|(place, part)| (place % 2 == 1, part)).collect()
}

struct ColumnHeading {
    /// The column's index in the rows.
    place: usize,
    title: &'static str,
    class: &'static str,
    /// Whether the column's cells need their heading on narrow screens, where rows become cards.
    is_named: bool,
    link: String,
    /// The value of `aria-sort`.
    sorted: &'static str,
}

impl ColumnHeading {
    /// Returns the column's cell in a row.
    fn cell<'a>(&self, row: &'a TableRow) -> &'a TableCell {
        static EMPTY_CELL: TableCell = TableCell {
            text: String::new(),
            below: String::new(),
            link: String::new(),
            title: String::new(),
            tone: None,
            order: None,
        };
        row.cells.get(self.place).unwrap_or(&EMPTY_CELL)
    }
}

#[derive(Template)]
#[template(path = "table.html")]
struct TableTemplate<'a> {
    id: String,
    wish: &'a PageQuery,
    headings: Vec<ColumnHeading>,
    rows: &'a [TableRow],
    has_buttons: bool,
    noun: &'static str,
    empty: Vec<(bool, &'static str)>,
    filter: &'a str,
    around: TableControls,
}

/// The pagination, sorting and filter controls around the rows.
#[derive(Default)]
struct TableControls {
    /// `1–100 of 1234 containers`.
    span: String,
    /// The URLs of the previous and the next page.
    before: String,
    after: String,
    /// Whether headings sort the rows.
    is_sorted: bool,
    /// Whether the table has enough rows to need a filter field.
    is_long: bool,
}

impl DataTable {
    /// Renders the part that the page's query selects, with a filter field.
    pub fn show(mut self, wish: &PageQuery) -> String {
        let filled = self.filled();
        let is_long = self.rows.len() > MAX_ROWS_WITHOUT_FILTER || !wish.text("q").is_empty();
        self.arrange(wish);
        let page = wish.number("page").unwrap_or(1).clamp(1, self.rows.len().div_ceil(ROWS_PER_PAGE).max(1));
        let from = (page - 1) * ROWS_PER_PAGE;
        let to = self.rows.len().min(from + ROWS_PER_PAGE);
        let link =
            |page: usize, exists: bool| if exists { wish.with("page", &page.to_string()) } else { String::new() };
        let all = count(self.rows.len(), self.noun);
        let span = if self.rows.len() > ROWS_PER_PAGE { format!("{}–{to} of {all}", from + 1) } else { all };
        let after = link(page + 1, to < self.rows.len());
        let around = TableControls { span, before: link(page - 1, page > 1), after, is_sorted: true, is_long };
        self.render(wish, &filled, &self.rows[from..to], around)
    }

    /// Renders the first rows as they are, for a table that is only a part of a page.
    pub fn plain(self) -> String {
        let rows = &self.rows[..self.rows.len().min(ROWS_PER_PAGE)];
        let span = match self.rows.len() {
            all if all > ROWS_PER_PAGE => format!("The first {ROWS_PER_PAGE} of {}", count(all, self.noun)),
            _ => String::new(),
        };
        self.render(&PageQuery::default(), &self.filled(), rows, TableControls { span, ..TableControls::default() })
    }

    /// Returns whether each column has something in any row.
    fn filled(&self) -> Vec<bool> {
        let is_filled = |place: usize| {
            let has_text = |cell: &TableCell| !cell.text.is_empty() || !cell.below.is_empty();
            self.rows.iter().any(|row| row.cells.get(place).is_some_and(has_text))
        };
        (0..self.columns.len()).map(is_filled).collect()
    }

    fn render(&self, wish: &PageQuery, filled: &[bool], rows: &[TableRow], around: TableControls) -> String {
        let (sort, down) = order(wish);
        let heading = |(place, column): (usize, &TableColumn)| {
            let is_sorted = sort == column.title;
            let next = if is_sorted && !down { format!("-{}", column.title) } else { column.title.to_owned() };
            let sorted = match (is_sorted, down) {
                (false, _) => "",
                (true, false) => "ascending",
                (true, true) => "descending",
            };
            let link = if around.is_sorted { wish.with("sort", &next) } else { String::new() };
            let is_named = column.class.contains("number");
            ColumnHeading { place, title: column.title, class: column.class, is_named, link, sorted }
        };
        render(&TableTemplate {
            id: format!("table-{}", self.noun.replace(' ', "-")),
            wish,
            headings: self.columns.iter().enumerate().filter(|(place, _)| filled[*place]).map(heading).collect(),
            rows,
            has_buttons: may_act() && rows.iter().any(|row| !row.buttons.is_empty()),
            noun: self.noun,
            empty: with_commands(self.empty),
            filter: wish.text("q"),
            around,
        })
    }

    fn arrange(&mut self, wish: &PageQuery) {
        let words = wish.text("q").to_lowercase();
        if !words.is_empty() {
            let fits =
                |row: &TableRow| words.split_whitespace().all(|word| row.cells.iter().any(|cell| cell.contains(word)));
            self.rows.retain(fits);
        }
        let (sort, down) = order(wish);
        let Some(place) = self.columns.iter().position(|column| column.title == sort) else { return };
        self.rows.sort_by(|a, b| {
            let order = match (a.cells.get(place), b.cells.get(place)) {
                (Some(a), Some(b)) => a.compare(b),
                _ => Ordering::Equal,
            };
            if down { order.reverse() } else { order }
        });
    }
}

/// Returns the column to sort by, and whether the order is reversed.
fn order(wish: &PageQuery) -> (&str, bool) {
    let sort = wish.text("sort");
    sort.strip_prefix('-').map_or((sort, false), |sort| (sort, true))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEST_COLUMNS: &[TableColumn] = &[column("Name", ""), column("Size", "number")];

    fn table() -> DataTable {
        let row = |name: &str, size: f64| TableRow {
            cells: vec![TableCell::link(name, format!("/x/{name}")), TableCell::number(format!("{size} B"), size)],
            ..TableRow::default()
        };
        let mut rows: Vec<TableRow> =
            (0..250).map(|number| row(&format!("box-{number:03}"), f64::from(number))).collect();
        rows.push(row("<script>", 9.0));
        DataTable { noun: "thing", columns: TEST_COLUMNS, rows, empty: "Nothing." }
    }

    fn shown(address: &str) -> String {
        table().show(&PageQuery::of(&address.parse().unwrap()))
    }

    #[test]
    fn long_tables_are_paginated() {
        let first = shown("/things");
        assert!(first.contains("1–100 of 251 things") && first.contains("box-099") && !first.contains("box-100"));
        assert!(first.contains("/things?page=2"));
        let last = shown("/things?page=99");
        assert!(last.contains("201–251 of 251") && last.contains("&#60;script&#62;") && !last.contains("<script>"));
    }

    #[test]
    fn tables_are_sorted_and_filtered() {
        let sorted = shown("/things?sort=-Size&q=box-1");
        assert!(sorted.contains("100 things") && sorted.contains("descending"), "{sorted}");
        assert!(sorted.find("box-199").unwrap() < sorted.find("box-198").unwrap());
        assert!(shown("/things?q=nowhere").contains("No thing matches"));
        let part = table().plain();
        assert!(part.contains("The first 100 of 251 things") && !part.contains("box-100"), "{part}");
    }

    #[test]
    fn empty_columns_are_hidden_and_empty_tables_suggest_a_command() {
        const COLUMNS_WITH_PROJECT: &[TableColumn] =
            &[column("Name", ""), column("Project", ""), column("Size", "number")];
        let row = TableRow {
            cells: vec!["a".into(), TableCell::default(), TableCell::number("0 B", 0.0)],
            ..TableRow::default()
        };
        let table = |rows| DataTable {
            noun: "thing",
            columns: COLUMNS_WITH_PROJECT,
            rows,
            empty: "Nothing. \"hoist up\" makes some.",
        };
        let shown = table(vec![row]).plain();
        assert!(!shown.contains("Project") && shown.contains("data-name=\"Size\">0 B"), "{shown}");
        assert!(table(Vec::new()).plain().contains("Nothing. <code>hoist up</code> makes some."));
    }
}
