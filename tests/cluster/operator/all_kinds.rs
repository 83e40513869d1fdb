//! A second project, with the kinds of data and the writers of the generated test, and a session.

use std::fs;

use super::{MANAGERS, NODES};
use crate::{
    data::{
        kinds::{KINDS, Release, SESSION_TRACE, compose_file},
        writers::{self, RowWatch},
    },
    support::lab::TestLab,
};

pub const PROJECT: &str = "kinds";
pub const IMAGES: &str = "writers.tar";
/// The services that can follow their volumes to another node.
pub const MOVABLE: [&str; 6] = ["named", "anonymous", "image", "below", "two", "left"];
/// The services with data that no other one writes to.
pub const RESTORABLE: [&str; 9] =
    ["named", "anonymous", "image", "below", "relative", "absolute", "slots", "two", "global"];

pub fn save_images(lab: &TestLab) {
    writers::build_archive(lab);
    lab.on(MANAGERS[0], &["import", "writer.tar", "plain"]).ok();
    lab.on(MANAGERS[0], &["import", "-c", "VOLUME /a/inner", "writer.tar", "with-volume"]).ok();
    lab.on(MANAGERS[0], &["save", "-o", IMAGES, "plain", "with-volume"]).ok();
}

/// Returns the file's path.
pub fn write_release(lab: &TestLab, release: &Release) -> String {
    let directory = lab.path().join(PROJECT);
    fs::create_dir_all(&directory).unwrap();

    let file = directory.join("compose.yaml");
    fs::write(&file, compose_file(release, lab.path(), lab.traces())).unwrap();
    file.display().to_string()
}

pub fn watch_rows(lab: &TestLab, release: &Release) -> RowWatch {
    let of_services = KINDS.iter().flat_map(|kind| kind.traces(release, &NODES));
    RowWatch::begin(lab, of_services.chain([SESSION_TRACE.to_owned()]))
}
