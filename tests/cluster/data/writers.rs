//! The image of the writers (`writer.c`), and what their traces say.

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::support::{lab::TestLab, run};

/// Imports `writer.tar` as the two images of the kinds of data. Each import gives them new ids.
pub const IMPORT_IMAGES: &str =
    "hoist import writer.tar plain; hoist import -c 'VOLUME /a/inner' writer.tar with-volume";

/// Writes `writer.tar` into the lab's directory.
pub fn build_archive(lab: &TestLab) {
    fs::write(lab.path().join("writer.c"), include_str!("writer.c")).unwrap();
    let script = "mkdir -p image/bin; cc -static -o image/bin/writer writer.c; tar -C image -cf writer.tar .";
    run(lab.command("sh").args(["-ec", script])).ok();
}

/// Returns what the writers have seen that must not happen.
pub fn violations(lab: &TestLab) -> String {
    fs::read_to_string(lab.traces().join("violations")).unwrap_or_default()
}

/// Watches for further rows, which a writer only acknowledges if it has found all earlier ones.
pub struct RowWatch {
    /// The traces that have not grown yet, with their sizes.
    silent: Vec<(PathBuf, u64)>,
}

impl RowWatch {
    pub fn begin(lab: &TestLab, traces: impl IntoIterator<Item = String>) -> Self {
        let paths = traces.into_iter().map(|trace| lab.traces().join(trace));
        Self { silent: paths.map(|path| (path.clone(), size(&path))).collect() }
    }

    /// Returns the traces that have not grown since the beginning.
    pub fn silent(&mut self) -> Vec<String> {
        self.silent.retain(|(path, before)| size(path) == *before);
        self.silent.iter().map(|(path, _)| path.file_name().unwrap().to_string_lossy().into_owned()).collect()
    }
}

fn size(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |file| file.len())
}
