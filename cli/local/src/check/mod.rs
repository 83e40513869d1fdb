//! `hoist system check`: shows this machine's problems, their effects, and the commands that solve them, and then
//! what needs attention in its cluster.

mod cluster;
mod host;
mod storage;

use std::{net::TcpListener, path::Path, time::Duration};

use hoist_cli_base::{
    CommandResult, Exit,
    client::{Client, ClientError, DaemonHost},
    failure::Failure,
    format::{ListLayout, ListRow},
    printer::Printer,
};
use hoist_docker::dto::system::SystemInfoResponse;
use hoist_proto::spec::{DataPath, DataPathState, NodeCondition};
use host::HostChecker;

/// The port for communication between the machines of a cluster.
const CLUSTER_PORT: u16 = 2377;
/// Other commands wait for a minute, which is longer than a monitor waits for this one.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// The code that monitoring plugins use for a check that could not be made.
const UNKNOWN_EXIT: Exit = Exit(3);
/// Only for JSON and templates: the default output is no table.
const FINDING_FIELDS: ListLayout<'_> = ListLayout {
    headings: &[("State", "STATE"), ("Part", "PART"), ("Text", "TEXT"), ("Remedy", "REMEDY")],
    columns: "",
    quiet: "",
    may_drop: &[],
};

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FindingSeverity {
    Good,
    /// Useful to know, but not a problem.
    Note,
    /// The machine lacks something. Only this fails a plain check, which scripts run before they use the machine.
    Problem,
    /// Something has failed in the cluster, or in what runs there.
    Alert,
    Warning,
    Unknown,
}

impl FindingSeverity {
    fn word_and_colour(self) -> (&'static str, &'static str) {
        match self {
            Self::Good => ("ok", "32"),
            Self::Note => ("note", "36"),
            Self::Problem => ("problem", "1;31"),
            Self::Alert => ("alert", "1;31"),
            Self::Warning => ("warning", "33"),
            Self::Unknown => ("unknown", "33"),
        }
    }
}

/// The result of checking one part of the machine.
#[derive(Debug, Clone, PartialEq, Eq)]
struct CheckFinding {
    part: &'static str,
    state: FindingSeverity,
    /// Describes the state and its effects.
    told: String,
    /// A command, or another solution.
    remedy: Option<String>,
}

impl CheckFinding {
    fn good(part: &'static str, told: impl Into<String>) -> Self {
        Self { part, state: FindingSeverity::Good, told: told.into(), remedy: None }
    }

    fn note(part: &'static str, told: impl Into<String>) -> Self {
        Self { state: FindingSeverity::Note, ..Self::good(part, told) }
    }

    fn warning(part: &'static str, told: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { state: FindingSeverity::Warning, ..Self::problem(part, told, remedy) }
    }

    fn problem(part: &'static str, told: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { state: FindingSeverity::Problem, remedy: Some(remedy.into()), ..Self::good(part, told) }
    }
}

/// Checks the machine, with the help of the daemon if it runs; does not start it.
pub fn run(
    daemon: Option<Client>,
    data_root: &Path,
    format: Option<&str>,
    is_strict: bool,
    printer: Printer,
) -> CommandResult {
    if let Some(host) = daemon.as_ref().map(Client::host).filter(|host| !matches!(host, DaemonHost::Unix(_))) {
        return Err(Failure::usage(format!("this command checks the local machine, but {host} may be on another one")));
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let answer = daemon.as_ref().map(|client| runtime.block_on(ask(client)));
    let is_silent = matches!(answer, Some(Err(ClientError::Silent { .. })));
    let (info, warnings) = answer.and_then(Result::ok).unzip();
    let condition = runtime.block_on(async {
        daemon.as_ref().filter(|_| info.is_some())?.get("/hoist/v1/node/condition").read::<NodeCondition>().await.ok()
    });
    let condition = condition.unwrap_or_default();
    let machine = HostChecker::here();
    let root = info.as_ref().map(|info| info.docker_root_dir.clone()).filter(|root| !root.is_empty());
    let mut findings = vec![machine.kernel(), machine.cgroups()];
    findings.extend(firewall(warnings.flatten()));
    findings.push(machine.forwarding(info.is_some()));
    findings.extend(storage::check(root.as_deref().map_or(data_root, Path::new)));
    findings.push(machine.clock());
    findings.push(cluster_port(info.as_ref()));
    findings.extend(data_paths(&condition.data_paths));
    findings.extend(encryption(&condition));
    findings.extend(machine.gpus());
    findings.extend(machine.engines());
    findings.push(match info {
        Some(_) => CheckFinding::good("daemon", "running"),
        None if is_silent => CheckFinding::note("daemon", "runs, but does not answer; see its log"),
        None => CheckFinding::note("daemon", "not running; the next command that root runs will start it"),
    });
    findings.extend(runtime.block_on(cluster::check(daemon.as_ref().filter(|_| info.is_some()))));

    match format {
        None | Some("" | "table") => print_lines(&findings, printer)?,
        Some(_) => FINDING_FIELDS.print(printer, format, false, false, findings.iter().map(row).collect())?,
    }
    Ok(exit_code(&findings, is_strict))
}

fn print_lines(findings: &[CheckFinding], printer: Printer) -> Result<(), Failure> {
    for finding in findings {
        let (word, colour) = finding.state.word_and_colour();
        // Coloured after padding, as the width must not include the colour codes.
        let word = format!("{word:<8}");
        let word = if printer.colour_out() { printer.paint(&word, colour) } else { word };

        printer.line(format!("{word} {:<11} {}", finding.part, finding.told))?;
        if let Some(remedy) = &finding.remedy {
            printer.line(format!("{:<20} to fix it: {remedy}", ""))?;
        }
    }
    Ok(())
}

fn row(finding: &CheckFinding) -> ListRow {
    ListRow::new()
        .set("State", finding.state.word_and_colour().0)
        .set("Part", finding.part)
        .set("Text", finding.told.clone())
        .set("Remedy", finding.remedy.clone().unwrap_or_default())
}

fn exit_code(findings: &[CheckFinding], is_strict: bool) -> Exit {
    let has = |state| findings.iter().any(|finding| finding.state == state);

    if has(FindingSeverity::Problem) || is_strict && (has(FindingSeverity::Alert) || has(FindingSeverity::Warning)) {
        Exit::FAILED
    } else if is_strict && has(FindingSeverity::Unknown) {
        UNKNOWN_EXIT
    } else {
        Exit::OK
    }
}

/// Returns the daemon's facts and the warnings about its network, as far as it answers.
async fn ask(client: &Client) -> Result<(SystemInfoResponse, Option<Vec<String>>), ClientError> {
    let silent = |_| ClientError::Silent { host: client.host().to_string() };
    let info = tokio::time::timeout(ANSWER_TIMEOUT, client.get("/info").answer()).await.map_err(silent)??;
    Ok((info, client.get("/hoist/v1/network/warnings").read().await.ok()))
}

fn firewall(warnings: Option<Vec<String>>) -> Vec<CheckFinding> {
    let Some(warnings) = warnings else {
        return vec![CheckFinding::note("firewall", "can only be checked while the daemon is running")];
    };
    if warnings.is_empty() {
        return vec![CheckFinding::good(
            "firewall",
            "containers can reach other machines, and published ports can be reached",
        )];
    }
    let split = |warning: String| match warning.split_once("; to allow both, run: ") {
        Some((told, remedy)) => CheckFinding::problem("firewall", told, remedy),
        None => CheckFinding { state: FindingSeverity::Problem, ..CheckFinding::good("firewall", warning) },
    };
    warnings.into_iter().map(split).collect()
}

fn data_paths(paths: &[DataPath]) -> Vec<CheckFinding> {
    let finding = |&DataPath { to, port, state }: &DataPath| match state {
        DataPathState::Working => None,
        DataPathState::Blocked => Some(CheckFinding::problem(
            "data path",
            format!("containers cannot reach those on {to}"),
            format!("if that machine is up, allow UDP port {port} between the two"),
        )),
        DataPathState::DropsLargePackets => Some(CheckFinding::problem(
            "data path",
            format!("large packets to containers on {to} are dropped, so connections hang"),
            "lower the MTU of the machines' interfaces to that of the path between them, and restart the daemons",
        )),
    };
    let mut findings: Vec<CheckFinding> = paths.iter().filter_map(finding).collect();
    if findings.is_empty() && !paths.is_empty() {
        findings.push(CheckFinding::good("data path", "containers can reach those on the other nodes"));
    }
    findings
}

fn encryption(condition: &NodeCondition) -> Option<CheckFinding> {
    condition.encrypts_in_user_space.then(|| {
        CheckFinding::warning(
            "encryption",
            "encrypted networks do not use the kernel's WireGuard, so they are slow and pause while the daemon is down",
            "run \"modprobe wireguard\", or install a kernel that has this module; then restart the daemon",
        )
    })
}

fn cluster_port(info: Option<&SystemInfoResponse>) -> CheckFinding {
    if info.is_some_and(|info| info.swarm.local_node_state == "active") {
        return CheckFinding::good("ports", "this machine is in a cluster");
    }
    match TcpListener::bind(("0.0.0.0", CLUSTER_PORT)) {
        Err(err) if err.kind() == std::io::ErrorKind::AddrInUse => CheckFinding::problem(
            "ports",
            format!("another program uses port {CLUSTER_PORT}, which clusters need by default"),
            format!(
                "use another port with hoist swarm init --listen-addr 0.0.0.0:PORT, or stop the program shown by \"ss \
                -ltnp sport = :{CLUSTER_PORT}\""
            ),
        ),
        _ => CheckFinding::good("ports", format!("port {CLUSTER_PORT} is free for a cluster")),
    }
}

#[cfg(test)]
mod tests {
    use super::{FindingSeverity::*, *};

    #[test]
    fn encryption_in_user_space_is_a_warning_with_a_remedy() {
        let condition = NodeCondition { encrypts_in_user_space: true, ..NodeCondition::default() };
        let finding = encryption(&condition).unwrap();
        assert_eq!(finding.state, Warning);
        assert!(finding.remedy.unwrap().contains("modprobe wireguard"));

        assert_eq!(encryption(&NodeCondition::default()), None);
    }

    #[test]
    fn only_a_strict_check_fails_for_the_cluster() {
        for (state, plain, strict) in [(Note, 0, 0), (Problem, 1, 1), (Alert, 0, 1), (Warning, 0, 1), (Unknown, 0, 3)] {
            let findings = [CheckFinding { state, ..CheckFinding::good("health", "") }];
            assert_eq!([false, true].map(|is_strict| exit_code(&findings, is_strict).0), [plain, strict], "{state:?}");
        }
    }
}
