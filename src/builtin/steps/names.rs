//! Patterns for the names of output files, and lists of host names, in Slurm's syntax.

/// The values for the placeholders in an output file's name.
#[derive(Debug, Clone, Default)]
pub struct FilenamePlaceholders {
    /// The job's number; each job of an array has a different one.
    pub job: String,
    /// The number that an array's jobs share.
    pub array_job: String,
    pub array_index: Option<String>,
    pub name: String,
    pub user: String,
    pub node: String,
    pub node_index: u32,
    /// `None` in the script itself.
    pub step: Option<u32>,
    pub task: u32,
}

impl FilenamePlaceholders {
    /// Returns the values for this process.
    pub fn of_environment() -> Self {
        let text = |name| super::variable(name).unwrap_or_default();
        let job = text("SLURM_JOB_ID");
        let host = super::variable("HOIST_NODE").unwrap_or_else(|| text("SLURMD_NODENAME"));
        Self {
            array_job: super::variable("SLURM_ARRAY_JOB_ID").unwrap_or_else(|| job.clone()),
            array_index: super::variable("SLURM_ARRAY_TASK_ID"),
            name: text("SLURM_JOB_NAME"),
            user: text("SLURM_JOB_USER"),
            node: host.split('.').next().unwrap_or_default().to_owned(),
            node_index: super::number("SLURM_NODEID").unwrap_or(0),
            task: super::number("SLURM_PROCID").unwrap_or(0),
            job,
            step: None,
        }
    }

    /// Replaces `%j`, `%4a` and the other placeholders. If the pattern contains a backslash, only the backslashes are
    /// removed.
    pub fn fill(&self, pattern: &str) -> String {
        if pattern.contains('\\') {
            return pattern.replace('\\', "");
        }
        let mut out = String::new();
        let mut rest = pattern;
        while let Some((before, after)) = rest.split_once('%') {
            out.push_str(before);
            let letter = after.trim_start_matches(|c: char| c.is_ascii_digit());
            let width = &after[..after.len() - letter.len()];
            let value = letter.chars().next().and_then(|letter| self.value(letter));
            match value {
                // Numbers are padded with zeros; like Slurm, limit the width.
                Some(value) => {
                    let width = width.parse::<usize>().unwrap_or(0).min(10);
                    let is_number = value.bytes().all(|byte| byte.is_ascii_digit());
                    if is_number {
                        out.push_str(&format!("{value:0>width$}"))
                    } else {
                        out.push_str(&value)
                    }
                    rest = &letter[1..];
                }
                None => {
                    out.push('%');
                    rest = after;
                }
            }
        }
        out + rest
    }

    fn value(&self, letter: char) -> Option<String> {
        Some(match letter {
            '%' => "%".to_owned(),
            'A' => self.array_job.clone(),
            // Slurm writes this value for jobs outside an array.
            'a' => self.array_index.clone().unwrap_or_else(|| "4294967294".to_owned()),
            'b' => (self.array_index.as_ref()?.parse::<u32>().ok()? % 10).to_string(),
            'J' => self.step.map_or_else(|| self.job.clone(), |step| format!("{}.{step}", self.job)),
            'j' => self.job.clone(),
            'N' => self.node.clone(),
            'n' => self.node_index.to_string(),
            's' => self.step.map_or_else(|| "batch".to_owned(), |step| step.to_string()),
            't' => self.task.to_string(),
            'u' => self.user.clone(),
            'x' => self.name.clone(),
            _ => return None,
        })
    }
}

/// Maximum number of names in one list.
const MAX_HOSTS: usize = 65_536;

/// Expands a list such as `gpu[01-03,7],login`.
pub fn hosts(list: &str) -> Result<Vec<String>, String> {
    let wrong = |why: &str| format!("invalid list of hosts {list:?}: {why}");
    let (mut found, mut start, mut inside) = (Vec::new(), 0, false);
    for (at, c) in list.char_indices().chain([(list.len(), ',')]) {
        match c {
            '[' if inside => return Err(wrong("brackets cannot be nested")),
            '[' => inside = true,
            ']' => inside = false,
            ',' if !inside || at == list.len() => {
                if inside {
                    return Err(wrong("missing closing bracket"));
                }
                let more =
                    several(list[start..at].trim()).ok_or_else(|| wrong("expected names such as gpu[01-04,7]"))?;
                found.extend(more);
                start = at + 1;
            }
            _ => {}
        }
        if found.len() > MAX_HOSTS {
            return Err(wrong("it has more than 65536 hosts"));
        }
    }
    Ok(found)
}

fn several(name: &str) -> Option<Vec<String>> {
    let Some((before, rest)) = name.split_once('[') else {
        return Some(if name.is_empty() { Vec::new() } else { vec![name.to_owned()] });
    };
    let (ranges, after) = rest.split_once(']')?;
    // The rest may contain another pair of brackets.
    let after = several(after)?;
    let after = if after.is_empty() { vec![String::new()] } else { after };
    let mut found = Vec::new();
    for range in ranges.split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let width = first.len();
        let (first, last): (usize, usize) = (first.parse().ok()?, last.parse().ok()?);
        if last < first || last - first >= MAX_HOSTS || (last - first + 1) * after.len() > MAX_HOSTS {
            return None;
        }
        for number in first..=last {
            found.extend(after.iter().map(|after| format!("{before}{number:0>width$}{after}")));
        }
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_name_placeholders_are_expanded() {
        let names = FilenamePlaceholders {
            job: "12_3".into(),
            array_job: "12".into(),
            array_index: Some("3".into()),
            name: "net".into(),
            ..FilenamePlaceholders::default()
        };
        assert_eq!(names.fill("logs/%x-%A_%a.out"), "logs/net-12_3.out");
        assert_eq!(names.fill("%4a-%%-%q-%s-100%"), "0003-%-%q-batch-100%");
        assert_eq!(names.fill("\\%j"), "%j");
        assert_eq!(FilenamePlaceholders { step: Some(2), ..names }.fill("%J %2t"), "12_3.2 00");
    }

    #[test]
    fn host_lists_are_expanded() {
        assert_eq!(hosts("gpu[08-10,3],login").unwrap(), ["gpu08", "gpu09", "gpu10", "gpu3", "login"]);
        assert_eq!(hosts("r[1-2]n[1-2]").unwrap(), ["r1n1", "r1n2", "r2n1", "r2n2"]);
        assert_eq!(hosts("job-12.1").unwrap(), ["job-12.1"]);
        for wrong in ["a[1-", "a[x]", "a[3-1]", "a[1-99999999]", "a[[1]]", "a[1-60000]b[1-60000]"] {
            assert!(hosts(wrong).is_err(), "{wrong}");
        }
    }
}
