//! Formats human-readable tables.

use std::fmt::Write as _;
use std::process::Command;

use crate::container::{Error, io_error};

/// Formats columns that are as wide as their contents, three spaces apart.
pub(super) fn table<const N: usize>(head: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let rows: Vec<[String; N]> = std::iter::once(head.map(str::to_owned)).chain(rows).collect();
    let mut text = String::new();
    for row in &rows {
        for (column, cell) in row.iter().enumerate() {
            if column + 1 == N {
                text.push_str(cell);
                continue;
            }
            let width = rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
            // Writing to a string cannot fail.
            let _ = write!(text, "{cell:<width$}   ");
        }
        text.push('\n');
    }
    text
}

/// The unit in which the kernel counts CPU time; the same on every supported architecture.
const TICKS_PER_SECOND: u64 = 100;

/// Lists the processes of a container, as `ps -ef` does.
pub(super) fn processes(pids: &[i32]) -> String {
    table(["UID", "PID", "PPID", "STAT", "TIME", "CMD"], pids.iter().filter_map(|pid| process(*pid)))
}

/// Returns the row of one process, or `None` if it has exited in the meantime.
fn process(pid: i32) -> Option<[String; 6]> {
    let read = |file: &str| std::fs::read_to_string(format!("/proc/{pid}/{file}")).ok();
    let stat = read("stat")?;
    let (name, fields) = stat.rsplit_once(')')?;
    let fields: Vec<&str> = fields.split_whitespace().collect();
    let status = read("status")?;
    let uid = status.lines().find_map(|line| line.strip_prefix("Uid:"))?.split_whitespace().next()?;
    let ticks = fields.get(11)?.parse::<u64>().ok()? + fields.get(12)?.parse::<u64>().ok()?;
    let seconds = ticks / TICKS_PER_SECOND;
    let line = read("cmdline")?.replace('\0', " ");
    let command = match line.trim() {
        "" => format!("[{}]", name.split_once('(').map_or("", |(_, name)| name)),
        line => line.to_owned(),
    };
    Some([
        uid.to_owned(),
        pid.to_string(),
        (*fields.get(1)?).to_owned(),
        (*fields.first()?).to_owned(),
        format!("{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60),
        command,
    ])
}

/// Lists the container's processes as ps(1) prints them with these options: its header, and the lines whose PID is in
/// `pids`.
pub(super) fn processes_from_ps(options: &[String], pids: &[i32]) -> Result<String, Error> {
    let output = Command::new("ps").args(options).output().map_err(io_error("run ps"))?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        return Err(Error::Usage(format!("ps: {}", said.trim())));
    }
    own_lines(&String::from_utf8_lossy(&output.stdout), pids).ok_or_else(|| {
        Error::Usage("ps: the output has no PID column, which is needed to find the container's processes".into())
    })
}

fn own_lines(output: &str, pids: &[i32]) -> Option<String> {
    let mut lines = output.lines();
    let head = lines.next()?;
    let column = head.split_whitespace().position(|name| name == "PID")?;
    let own = |line: &&str| {
        let pid = line.split_whitespace().nth(column).and_then(|field| field.parse().ok());
        pid.is_some_and(|pid| pids.contains(&pid))
    };
    Some(std::iter::once(head).chain(lines.filter(own)).map(|line| format!("{line}\n")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_cells() {
        let rows = [["long-name".to_owned(), "x".to_owned()]];
        assert_eq!(table(["ID", "PID"], rows.into_iter()), "ID          PID\nlong-name   x\n");
    }

    #[test]
    fn ps_output_is_filtered_to_container_processes() {
        let output = "USER   PID CMD\nroot     1 init\nroot    77 sh -c 1\n";
        assert_eq!(own_lines(output, &[77]).as_deref(), Some("USER   PID CMD\nroot    77 sh -c 1\n"));
        assert_eq!(own_lines("USER CMD\nroot 77\n", &[77]), None);
    }

    #[test]
    fn process_table_lists_live_processes_only() {
        let text = processes(&[std::process::id().cast_signed(), i32::MAX]);
        assert_eq!(text.lines().count(), 2);
        assert!(text.contains(&std::process::id().to_string()));
    }
}
