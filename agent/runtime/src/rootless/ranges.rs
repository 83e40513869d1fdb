//! Subordinate ids (subuid(5)): finds those of a user, and maps them with `newuidmap` and `newgidmap`, which may do that
//! for an ordinary user.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::sys;

/// Ranges of ids, each with its first id and its length.
type SubIdRangeList = Vec<(u32, u32)>;

/// The subordinate ids of a user, and the programs that map them.
pub(super) struct SubordinateIds {
    uids: SubIdRangeList,
    gids: SubIdRangeList,
    programs: [PathBuf; 2],
}

/// Finds the subordinate ids of a user; on failure, returns the reason.
pub(super) fn find(user: u32) -> Result<SubordinateIds, String> {
    let name = nix::unistd::User::from_uid(user.into()).ok().flatten().map(|found| found.name);
    let name = name.unwrap_or_else(|| user.to_string());
    let uids = subordinate(&name, user, false)?;
    let gids = subordinate(&name, user, true)?;
    let program = |program: &str| installed(program).ok_or_else(|| format!("{program} is not installed"));
    Ok(SubordinateIds { uids, gids, programs: [program("newgidmap")?, program("newuidmap")?] })
}

/// Looks a program up as a shell would, and in the directories of system programs.
fn installed(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let usual = ["/usr/bin", "/bin", "/usr/sbin", "/sbin"].map(PathBuf::from);
    std::env::split_paths(&path).chain(usual).map(|dir| dir.join(program)).find(|file| file.is_file())
}

/// Returns the user's ranges from `getsubids`, which also queries directory services, or else from the file.
fn subordinate(name: &str, user: u32, groups: bool) -> Result<SubIdRangeList, String> {
    if let Some(program) = installed("getsubids") {
        let flag: &[&str] = if groups { &["-g"] } else { &[] };
        let asked = Command::new(program).args(flag).arg(name).stdin(Stdio::null()).stderr(Stdio::null()).output();
        let listed = asked.map(|output| parse_getsubids(&String::from_utf8_lossy(&output.stdout))).unwrap_or_default();
        if !listed.is_empty() {
            return Ok(listed);
        }
    }
    let file = if groups { "/etc/subgid" } else { "/etc/subuid" };
    let text = std::fs::read_to_string(Path::new(file)).unwrap_or_default();
    match parse_subid_file(&text, name, user) {
        ranges if ranges.is_empty() => Err(format!("{file} has no line for {name}")),
        ranges => Ok(ranges),
    }
}

/// Parses lines such as `0: anna 100000 65536`.
fn parse_getsubids(text: &str) -> SubIdRangeList {
    let numbers = |line: &str| {
        let mut words = line.split_whitespace().skip(2);
        Some((words.next()?.parse().ok()?, words.next()?.parse().ok()?))
    };
    text.lines().filter_map(numbers).collect()
}

/// Parses lines such as `anna:100000:65536`, which may also begin with the user's number.
fn parse_subid_file(text: &str, name: &str, user: u32) -> SubIdRangeList {
    let numbers = |line: &str| {
        let mut fields = line.trim().split(':');
        let whose = fields.next()?;
        let range = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
        (whose == name || whose.parse() == Ok(user)).then_some(range)
    };
    text.lines().filter_map(numbers).collect()
}

/// Returns the arguments of `newuidmap`: the user's own id becomes root, the subordinate ones follow.
fn arguments(pid: u32, own: u32, ranges: &SubIdRangeList) -> Vec<String> {
    let mut arguments = vec![pid, 0, own, 1];
    let mut next = 1;
    for (first, count) in ranges {
        arguments.extend([next, *first, *count]);
        next += count;
    }
    arguments.iter().map(u32::to_string).collect()
}

/// A helper process outside the new namespace, where `newuidmap` and `newgidmap` keep their privileges. It waits until
/// the namespace exists.
pub(super) struct IdMapHelper {
    pid: i32,
    go: io::PipeWriter,
    answer: io::PipeReader,
}

impl IdMapHelper {
    /// Starts the process. The calling process must have a single thread; `own` are its user and its group.
    pub(super) fn start(ranges: &SubordinateIds, own: (u32, u32)) -> io::Result<Self> {
        let (wait, go) = io::pipe()?;
        let (answer, tell) = io::pipe()?;
        // SAFETY: the caller has a single thread.
        match unsafe { sys::fork(0, None) }? {
            sys::ForkOutcome::Parent { pid, .. } => Ok(Self { pid, go, answer }),
            sys::ForkOutcome::Child => {
                drop((go, answer));
                let said = work(ranges, own, wait).err().unwrap_or_default();
                let _ = (&tell).write_all(said.as_bytes());
                sys::exit_now(0)
            }
        }
    }

    /// Maps the ids; on failure, returns the reason.
    pub(super) fn map(self) -> Result<(), String> {
        let Self { pid, go, mut answer } = self;
        let mut said = String::new();
        let asked = (&go).write_all(b"!").and_then(|()| answer.read_to_string(&mut said));
        let _ = sys::waitpid(pid);
        match asked {
            Err(error) => Err(error.to_string()),
            Ok(_) if said.is_empty() => Ok(()),
            Ok(_) => Err(said),
        }
    }
}

fn work(ranges: &SubordinateIds, (user, group): (u32, u32), mut wait: io::PipeReader) -> Result<(), String> {
    // If the other process has exited, there is nothing to map.
    if wait.read_exact(&mut [0; 1]).is_err() {
        return Ok(());
    }
    let pid = rustix::process::getppid().map_or(0, |pid| pid.as_raw_nonzero().get().cast_unsigned());
    for (program, own, list) in [(&ranges.programs[0], group, &ranges.gids), (&ranges.programs[1], user, &ranges.uids)]
    {
        let run = Command::new(program).args(arguments(pid, own, list)).stdin(Stdio::null()).output();
        match run {
            Ok(output) if output.status.success() => {}
            Ok(output) => return Err(String::from_utf8_lossy(&output.stderr).trim().replace('\n', " ")),
            Err(error) => return Err(format!("{}: {error}", program.display())),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subordinate_ranges_are_parsed_and_mapped_after_own_id() {
        let file = "# comment\nanna:100000:65536\nben:165536:65536\n1000:300000:1000\nanna:x:1\n";
        assert_eq!(parse_subid_file(file, "anna", 1000), [(100_000, 65536), (300_000, 1000)]);
        assert!(parse_subid_file(file, "eve", 7).is_empty());
        assert_eq!(parse_getsubids("0: anna 100000 65536\n1: anna 300000 1000\n"), [(100_000, 65536), (300_000, 1000)]);
        let arguments = arguments(42, 1000, &vec![(100_000, 65536), (300_000, 1000)]);
        assert_eq!(arguments.join(" "), "42 0 1000 1 1 100000 65536 65537 300000 1000");
    }
}
