//! The timeline's journal. Folding and retention only know the index.

use super::ModuleRules;

const JOURNAL_MODULES: ModuleRules = ModuleRules {
    name: "journal",
    folder: "node/journal/src",
    layered: true,
    table: &[
        ("error", &[]),
        ("file", &[]),
        ("ids", &[]),
        ("limits", &[]),
        ("line", &[]),
        ("queue", &[]),
        ("index", &["file", "line"]),
        ("fold", &["index"]),
        ("retention", &["index"]),
        ("select", &["fold", "index"]),
        ("slots", &["file", "index", "line"]),
        ("store", &["error", "file", "fold", "ids", "index", "line", "queue", "retention", "select", "slots"]),
        ("journal", &["error", "limits", "line", "queue", "select", "store"]),
    ],
};

#[test]
fn journal_modules_use_only_the_listed_siblings() {
    JOURNAL_MODULES.check();
}
