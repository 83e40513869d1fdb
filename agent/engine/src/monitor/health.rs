//! Health checks: a command that runs periodically in a container and reports whether it is healthy.

use std::sync::Arc;
use std::time::Duration;

use hoist_proto::spec::Healthcheck;
use tokio::time::Instant;

use super::probes::Prober;
use crate::container::ContainerHandle;
use crate::exec::RunningExec;
use crate::inner::EngineInner;
use crate::model::{ContainerHealth, ContainerStatus, ExecSpec, HealthResult, HealthStatus};

const DEFAULT_CHECK_INTERVAL: Duration = Duration::from_secs(30);
const DEFAULT_CHECK_TIMEOUT: Duration = Duration::from_secs(30);
const DEFAULT_START_INTERVAL: Duration = Duration::from_secs(5);
const DEFAULT_CHECK_RETRIES: u32 = 3;
/// The maximum number of bytes kept of the output.
const MAX_CHECK_OUTPUT_BYTES: usize = 4096;
/// The exit codes of a check that ran to its end. The others say that it could not start, or was killed.
const OWN_EXIT_CODES: std::ops::Range<i32> = 0..126;
/// The number of results to keep.
const MAX_KEPT_RESULTS: usize = 5;
/// For how long a container with a route is checked more often than it asks for, until it has passed.
const EARLY_CHECK_PERIOD: Duration = Duration::from_mins(5);

impl EngineInner {
    /// Starts the health checks of a container that has just been started or recovered, if it has any.
    pub(crate) fn check_health(self: &Arc<Self>, handle: &Arc<ContainerHandle>) {
        let record = handle.record();
        let Some(check) = record.effective.healthcheck.clone() else { return };
        let (engine, handle) = (self.clone(), handle.clone());
        let care = handle.cell().care.clone();
        // A recovered container has already been running for some time.
        let ran = handle.cell().state.started_at.map(|at| self.options.clock.now().duration_since(at));
        let ran = ran.and_then(|age| Duration::try_from(age).ok()).unwrap_or_default();
        let begin = Instant::now().checked_sub(ran).unwrap_or_else(Instant::now);
        let commands = candidate_commands(&check, &record.effective.shell);

        self.tasks.spawn(async move {
            let prober = Prober { engine, handle };
            tokio::select! {
                biased;
                () = care.cancelled() => {}
                () = prober.engine.closing.cancelled() => {}
                () = repeat_checks(&prober, &check, commands, begin) => {}
            }
        });
    }

    pub(super) async fn note_health(
        self: &Arc<Self>,
        handle: &ContainerHandle,
        check: &Healthcheck,
        result: HealthResult,
        age: Duration,
    ) {
        // A check dies with its container. Counting that would get a container replaced that a user has just stopped.
        let was_cut_off = !OWN_EXIT_CODES.contains(&result.exit_code);
        if was_cut_off && handle.cell().stopping {
            return;
        }

        let noted = handle.change(|cell| {
            let health = cell.state.health.get_or_insert_default();
            let before = health.status;
            apply_check_result(health, check, result, age);
            (before != health.status).then_some((before, health.status))
        });
        if let Some((before, status)) = noted {
            self.record_health(handle, before, status);
            self.publish(handle, &format!("health_status: {}", status.as_str()), &[]);
            self.report_health_to_dns(handle, status != HealthStatus::Unhealthy).await;
        }
    }
}

/// Checks a container for as long as it runs. Requests may be waiting for one with a route, so that gets early checks
/// between the regular ones. Their failures do not count.
async fn repeat_checks(prober: &Prober, check: &Healthcheck, mut commands: Vec<Vec<String>>, begin: Instant) {
    let Prober { engine, handle } = prober;
    let mut awaits_route = prober.route().is_some();
    let mut last_regular = Instant::now();
    let mut regular_pause = pause(check, begin.elapsed(), handle.cell().state.health.as_ref());

    loop {
        let until_regular = regular_pause.saturating_sub(last_regular.elapsed());
        let early = early_pause(begin.elapsed()).filter(|pause| awaits_route && *pause < until_regular);
        tokio::time::sleep(early.unwrap_or(until_regular)).await;

        let is_closed = awaits_route && prober.closed_route_port().await.is_some();
        if handle.status() == ContainerStatus::Running && !(is_closed && early.is_some()) {
            let result = probe(engine, handle, check, &mut commands).await;
            let has_passed = result.exit_code == 0;

            let counts = if has_passed { !is_closed } else { early.is_none() };
            if counts {
                awaits_route &= !has_passed;
                engine.metrics.record_health_check(has_passed);
                engine.note_health(handle, check, result, begin.elapsed()).await;
            }
        }

        if early.is_none() {
            last_regular = Instant::now();
            regular_pause = pause(check, begin.elapsed(), handle.cell().state.health.as_ref());
        }
    }
}

fn early_pause(age: Duration) -> Option<Duration> {
    (age < EARLY_CHECK_PERIOD).then(|| (age / 4).clamp(Duration::from_millis(100), Duration::from_secs(2)))
}

/// Returns how long to wait before the next regular check.
fn pause(check: &Healthcheck, age: Duration, health: Option<&ContainerHealth>) -> Duration {
    let starting = health.is_none_or(|health| health.status == HealthStatus::Starting);
    let period = check.start_period.unwrap_or_default();
    let interval = check.interval.filter(|interval| !interval.is_zero()).unwrap_or(DEFAULT_CHECK_INTERVAL);
    if starting && age < period {
        check.start_interval.filter(|interval| !interval.is_zero()).unwrap_or(DEFAULT_START_INTERVAL).min(interval)
    } else {
        interval
    }
}

/// Updates the health: a success counts at once, failures only after the start period.
fn apply_check_result(health: &mut ContainerHealth, check: &Healthcheck, result: HealthResult, age: Duration) {
    if result.exit_code == 0 {
        health.failing_streak = 0;
        health.status = HealthStatus::Healthy;
    } else {
        let spared = health.status == HealthStatus::Starting && age < check.start_period.unwrap_or_default();
        if !spared {
            health.failing_streak += 1;
            if health.failing_streak >= check.retries.filter(|retries| *retries > 0).unwrap_or(DEFAULT_CHECK_RETRIES) {
                health.status = HealthStatus::Unhealthy;
            }
        }
    }
    health.log.push(result);
    if health.log.len() > MAX_KEPT_RESULTS {
        health.log.remove(0);
    }
}

/// Returns the commands that a check can stand for, in the order in which they are tried.
///
/// A check in shell form may need the image's `SHELL`, or may fail under its options, such as `pipefail`.
fn candidate_commands(check: &Healthcheck, image_shell: &[String]) -> Vec<Vec<String>> {
    let Some((kind, rest)) = check.test.split_first() else { return vec![Vec::new()] };
    if kind != "CMD-SHELL" {
        return vec![rest.to_vec()];
    }

    let script = rest.join(" ");
    let mut commands = vec![vec!["/bin/sh".to_owned(), "-c".to_owned(), script.clone()]];
    if !image_shell.is_empty() {
        commands.push(image_shell.iter().cloned().chain([script]).collect());
    }
    commands.dedup();
    commands
}

/// Runs a check. The first of `commands` that passes becomes the only one, so that no other hides its later failures.
async fn probe(
    engine: &Arc<EngineInner>,
    handle: &Arc<ContainerHandle>,
    check: &Healthcheck,
    commands: &mut Vec<Vec<String>>,
) -> HealthResult {
    let limit = check.timeout.filter(|timeout| !timeout.is_zero()).unwrap_or(DEFAULT_CHECK_TIMEOUT);
    let begin = Instant::now();
    let first = run_check(engine, handle, commands[0].clone(), limit).await;
    if first.exit_code == 0 {
        commands.truncate(1);
    }
    if commands.len() == 1 || begin.elapsed() >= limit {
        return first;
    }

    let second = run_check(engine, handle, commands[1].clone(), limit).await;
    if second.exit_code == 0 {
        commands.remove(0);
        return second;
    }

    // A missing shell, a syntax error or an unknown command does not explain what is wrong with the container.
    if matches!(first.exit_code, -1 | 2 | 126 | 127) { second } else { first }
}

async fn run_check(
    engine: &Arc<EngineInner>,
    handle: &Arc<ContainerHandle>,
    command: Vec<String>,
    limit: Duration,
) -> HealthResult {
    let start = engine.options.clock.now();
    let spec = ExecSpec { command, ..ExecSpec::default() };
    let (exit_code, output) = match RunningExec::start(engine, handle, &spec, true).await {
        Err(error) => (-1, error.message()),
        Ok(mut run) => {
            let mut output = Vec::new();
            let ended = tokio::time::timeout(limit, run.finish_into(&mut output, MAX_CHECK_OUTPUT_BYTES)).await;
            let output = String::from_utf8_lossy(&output).into_owned();
            match ended {
                Ok(Ok(code)) => (code, output),
                Ok(Err(error)) => (-1, error.message()),
                Err(_) => {
                    run.kill().await;
                    (-1, timeout_output(limit, &output))
                }
            }
        }
    };
    HealthResult { start, end: engine.options.clock.now(), exit_code, output }
}

/// Returns the output of a check that timed out, including what it had written until then.
fn timeout_output(limit: Duration, output: &str) -> String {
    let sentence = format!("Health check exceeded timeout ({})", hoist_proto::unit::format_duration(limit));
    if output.is_empty() { sentence } else { format!("{sentence}: {output}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_checks_count_only_after_the_start_period() {
        let check =
            Healthcheck { start_period: Some(Duration::from_secs(10)), retries: Some(2), ..Healthcheck::default() };
        let mut health = ContainerHealth::default();
        let mut after = |seconds, code| {
            let now = "2026-01-01T00:00:00Z".parse().unwrap();
            let result = HealthResult { start: now, end: now, exit_code: code, output: String::new() };
            apply_check_result(&mut health, &check, result, Duration::from_secs(seconds));
            (health.status, health.failing_streak, health.log.len())
        };
        assert_eq!(after(1, 1), (HealthStatus::Starting, 0, 1));
        assert_eq!(after(11, 1), (HealthStatus::Starting, 1, 2));
        assert_eq!(after(12, 1), (HealthStatus::Unhealthy, 2, 3));
        assert_eq!(after(13, 0), (HealthStatus::Healthy, 0, 4));
        // The start period ends with the first success.
        assert_eq!(after(5, 1), (HealthStatus::Healthy, 1, 5));
        assert_eq!(after(5, -1), (HealthStatus::Unhealthy, 2, 5));
    }

    #[test]
    fn start_interval_applies_until_healthy_or_start_period_ends() {
        let seconds = Duration::from_secs;
        let check =
            Healthcheck { start_period: Some(seconds(10)), start_interval: Some(seconds(1)), ..Default::default() };
        assert_eq!(pause(&check, seconds(5), Some(&ContainerHealth::default())), seconds(1));
        assert_eq!(pause(&check, seconds(15), Some(&ContainerHealth::default())), DEFAULT_CHECK_INTERVAL);
        let well = ContainerHealth { status: HealthStatus::Healthy, ..ContainerHealth::default() };
        assert_eq!(pause(&check, seconds(5), Some(&well)), DEFAULT_CHECK_INTERVAL);
    }
}
