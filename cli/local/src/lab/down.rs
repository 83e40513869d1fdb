//! `hoist lab down`: removes processes, cgroups, contexts, mounts, namespaces and files.

use std::{io, path::Path};

use hoist_cli_base::{contexts::ContextStore as Contexts, failure::Failure, printer::Printer};

use super::{
    failed,
    machine::{self, unmount_under},
    state::{LabPaths, LabState},
};

/// Removes a lab. Continues after failures, and returns the first one.
pub fn run(place: &LabPaths, contexts: &Contexts, printer: Printer) -> Result<(), Failure> {
    let state = LabState::load(place.clone())?;
    let mut first: Option<Failure> = None;
    let mut note = |outcome: Result<(), Failure>| {
        if let Err(failure) = outcome {
            first.get_or_insert(failure);
        }
    };
    for node in &state.record.nodes {
        if place.lab().has(&node.name) {
            // No clean shutdown is needed, because everything is removed.
            note(machine::cut_power(place, &node.name));
        }
        note(remove_cgroups(&place.cgroup(&node.name)).map_err(Failure::from));
        let context = place.context(&node.name);
        if contexts.has(&context) {
            note(contexts.remove(&context));
        }
    }
    note(unmount_under(&[&place.data, &place.run]).map_err(Failure::from));
    note(place.lab().remove(&place.link()).map_err(|err| failed(&err)));
    if let Some(failure) = first {
        return Err(failure.hint(format!("{} was kept; run the command again", place.data.display())));
    }
    for dir in [&place.run, &place.data] {
        match fs_err::remove_dir_all(dir) {
            Err(err) if err.kind() != io::ErrorKind::NotFound => return Err(err.into()),
            _ => {}
        }
        // Remove the common directory with the last lab.
        if let Some(parent) = dir.parent() {
            let _ = std::fs::remove_dir(parent);
        }
    }
    printer.say(format!("removed lab {}", place.name));
    Ok(())
}

/// Removes a machine's empty cgroups from every hierarchy.
fn remove_cgroups(name: &str) -> io::Result<()> {
    let root = Path::new("/sys/fs/cgroup");
    let mut tops = vec![root.join(name)];
    for entry in fs_err::read_dir(root)? {
        tops.push(entry?.path().join(name));
    }
    for top in tops {
        if top.is_dir() {
            remove_tree(&top)?;
        }
    }
    Ok(())
}

fn remove_tree(dir: &Path) -> io::Result<()> {
    for entry in fs_err::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            remove_tree(&entry.path())?;
        }
    }
    // A cgroup can stay busy for a moment after its last process has exited.
    for _ in 0..100 {
        match fs_err::remove_dir(dir) {
            Err(err) if err.raw_os_error() == Some(rustix::io::Errno::BUSY.raw_os_error()) => {
                std::thread::sleep(std::time::Duration::from_millis(20));
            }
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(()),
            other => return other,
        }
    }
    fs_err::remove_dir(dir)
}
