//! The control plane. Its loops (`orchestrator`, `queue`, `allocator` and `scheduler`) and its API (`control`) share
//! only the store and the modules above them in the table, which answer questions about what the store has.

use super::ModuleRules;

const MANAGER_MODULES: ModuleRules = ModuleRules {
    name: "manager",
    folder: "manager/src",
    layered: true,
    table: &[
        ("caller", &[]),
        ("deletion_orders", &[]),
        ("device_use", &[]),
        ("error", &[]),
        ("hash", &[]),
        ("users", &[]),
        ("images", &["users"]),
        ("marks", &[]),
        ("progress", &[]),
        ("retry", &[]),
        ("sweep", &[]),
        ("decisions", &[]),
        ("protocol_version", &["retry", "sweep"]),
        // Queries on the tables.
        ("networks", &["hash"]),
        ("backup_reports", &[]),
        ("claims", &["backup_reports"]),
        ("tasks", &["claims", "hash", "marks", "networks"]),
        ("revisions", &["hash", "retry", "sweep", "tasks"]),
        ("image_copies", &["images", "revisions"]),
        ("placement", &["backup_reports", "claims", "marks", "networks", "revisions", "tasks"]),
        ("routes", &["networks", "protocol_version", "tasks"]),
        ("jobs", &["claims", "hash", "placement", "protocol_version", "tasks", "users"]),
        ("rollback", &["hash", "jobs", "networks", "placement", "revisions", "tasks"]),
        // The loops.
        ("allocator", &["networks", "retry", "sweep", "tasks"]),
        (
            "orchestrator",
            &["claims", "hash", "marks", "networks", "placement", "retry", "rollback", "routes", "sweep", "tasks"],
        ),
        ("queue", &["device_use", "images", "jobs", "retry", "sweep", "tasks"]),
        ("scheduler", &["claims", "placement", "retry", "sweep", "tasks"]),
        // Several managers.
        ("chronicle", &["marks", "revisions", "tasks"]),
        ("leader", &["error"]),
        ("peers", &["caller", "sweep"]),
        ("members", &["peers", "protocol_version"]),
        ("ca", &["marks", "caller", "hash", "leader", "members", "peers", "protocol_version", "retry", "sweep"]),
        // Entry points for other components.
        (
            "dispatcher",
            &[
                "ca",
                "caller",
                "claims",
                "deletion_orders",
                "device_use",
                "image_copies",
                "images",
                "jobs",
                "leader",
                "networks",
                "peers",
                "placement",
                "progress",
                "protocol_version",
                "retry",
                "routes",
                "sweep",
                "tasks",
            ],
        ),
        (
            "control",
            &[
                "backup_reports",
                "ca",
                "claims",
                "deletion_orders",
                "hash",
                "image_copies",
                "images",
                "jobs",
                "marks",
                "networks",
                "placement",
                "progress",
                "protocol_version",
                "revisions",
                "rollback",
                "routes",
                "tasks",
                "users",
            ],
        ),
        ("backup", &["ca", "control", "error", "peers"]),
        (
            "manager",
            &[
                "allocator",
                "ca",
                "chronicle",
                "control",
                "decisions",
                "dispatcher",
                "error",
                "leader",
                "members",
                "orchestrator",
                "peers",
                "progress",
                "protocol_version",
                "queue",
                "revisions",
                "scheduler",
            ],
        ),
    ],
};

#[test]
fn manager_modules_use_only_the_listed_siblings() {
    MANAGER_MODULES.check();
}
