//! The table of what a project's services have written.

use hoist_proto::{
    clock::Timestamp,
    spec::{DataState, DataSummary},
};

use crate::{
    table::{DataTable, StatusTone, TableCell, TableColumn, TableRow, column},
    text::age,
};

const DATA_COLUMNS: &[TableColumn] = &[
    column("Service", ""),
    column("Source", ""),
    column("Machine", "wide"),
    column("Size", "short"),
    column("Last backup", "wide short"),
    column("State", "short"),
];

pub fn table(project: &str, all: &[DataSummary], now: Timestamp) -> DataTable {
    let row = |one: &DataSummary| TableRow {
        cells: vec![
            TableCell::from(one.short_owner(project)).below(&one.data.target),
            TableCell::from(one.data.short_source()).below(one.data.kind.to_string()),
            one.place().into(),
            one.size.map(|size| size.to_string()).unwrap_or_default().into(),
            one.last_backup.map_or_else(|| "none".to_owned(), |at| format!("{} ago", age(at, now))).into(),
            TableCell::state(tone(one.state), one.state.to_string()),
        ],
        buttons: Vec::new(),
    };

    let rows = all.iter().map(row).collect();
    DataTable { noun: "source", columns: DATA_COLUMNS, rows, empty: "Its services have no volumes or directories." }
}

fn tone(state: DataState) -> StatusTone {
    match state {
        DataState::Present => StatusTone::Good,
        DataState::Unused | DataState::LeftBehind => StatusTone::Idle,
        DataState::NodeDown => StatusTone::Warn,
        DataState::Missing | DataState::NodeRemoved => StatusTone::Bad,
    }
}
