//! `variables.md` has the environment variables that the source names.

use std::collections::BTreeSet;

use super::{page, source};

const PAGE: &str = "variables.md";

/// The source cannot name a variable with one of these prefixes unless it is on the page or in [`UNLISTED`].
const CHECKED_PREFIXES: [&str; 5] = ["HOIST_", "DOCKER_", "COMPOSE_", "BUILDX_", "BUILDKIT_"];

/// Names that the page leaves out on purpose.
const UNLISTED: &[&str] = &[
    // From the manager or the client to the helper in a job or a session.
    "HOIST_BATCH_PID",
    "HOIST_CALLER_",
    "HOIST_JOB_IMAGE",
    "HOIST_JOB_MOUNTS",
    "HOIST_JOB_TOKEN",
    "HOIST_LIMITS",
    "HOIST_MISSING_HOME",
    "HOIST_NETWORK_DEFAULTS",
    "HOIST_NO_RANK_VARIABLES",
    "HOIST_PMI_ADDRESS",
    "HOIST_SESSION_FILES",
    "HOIST_SESSION_NETWORK",
    "HOIST_SESSION_PATH",
    "HOIST_SHELL_STEP",
    "HOIST_STEP_ERROR",
    "HOIST_STEP_KEY",
    "HOIST_STEP_OUTPUT",
    "HOIST_STEP_PORT",
    "HOIST_STEP_TASKS",
    "HOIST_STEP_WRITES_FILES",
    "HOIST_UMASK",
    "HOIST_WANTS_ROOT",
    // From one of Hoist's processes to another that it starts.
    "HOIST_APPTAINER_ROOT",
    "HOIST_DIAL_NO_START",
    "HOIST_JOB_PROCESS",
    "HOIST_ROOTLESS",
    "HOIST_TEMPORARY_ROOTS",
    // Only for tests.
    "HOIST_FREEZE",
    // Parts of names: the page has `DOCKER_RESOURCE_<KIND>`, and `APPTAINER_` comes before the other two.
    "DOCKER_RESOURCE_",
    "DOCKER_PASSWORD",
    "DOCKER_USERNAME",
    // Build arguments.
    "BUILDKIT_BUILD_NAME",
    "BUILDKIT_CACHE_MOUNT_NS",
    "BUILDKIT_CONTEXT_KEEP_GIT_DIR",
    "BUILDKIT_DOCKERFILE_CHECK",
    "BUILDKIT_INLINE_CACHE",
    "BUILDKIT_MULTI_PLATFORM",
    "BUILDKIT_SANDBOX_HOSTNAME",
    "BUILDKIT_SYNTAX",
];

/// Returns the words in upper case, except for Rust's constants and statics.
fn names_in_source() -> BTreeSet<String> {
    let code = source::of_all_crates();
    let is_part = |byte: &u8| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_');

    let mut names = BTreeSet::new();
    let mut constants = BTreeSet::new();
    let mut in_strings = BTreeSet::new();
    let mut end = 0;
    for word in code.as_bytes().split(|byte| !is_part(byte)) {
        let start = end;
        end += word.len() + 1;
        if word.len() < 2 {
            continue;
        }

        let name = str::from_utf8(word).unwrap();
        let before = &code[..start];
        names.insert(name);
        if before.ends_with("const ") || before.ends_with("static ") {
            constants.insert(name);
        } else if before.ends_with('"') {
            in_strings.insert(name);
        }
    }

    // A constant may have the name of the variable that it stands for.
    names.retain(|name| !constants.contains(name) || in_strings.contains(name));
    names.into_iter().map(str::to_owned).collect()
}

fn is_checked(name: &str) -> bool {
    CHECKED_PREFIXES.iter().any(|prefix| name.starts_with(prefix) && name != *prefix)
}

#[test]
fn page_has_the_variables_of_the_source() {
    let mut known = page::listed_names(&page::read(PAGE));
    for name in UNLISTED {
        assert!(known.insert((*name).to_owned()), "{name} is on the page: remove it from UNLISTED");
    }

    // Other names, such as Slurm's, need not be on the page. Those that are there must exist.
    let mut in_code = names_in_source();
    in_code.retain(|name| is_checked(name) || known.contains(name));

    page::assert_same_names(&format!("{PAGE}, or UNLISTED in {}", file!()), &known, &in_code);
}
