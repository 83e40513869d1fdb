//! `--after` and Slurm's `--dependency`: the jobs that must have reached a certain state first.

use std::time::Duration;

use hoist_proto::{
    spec::{JobCondition, JobDependency},
    unit,
};

use crate::failure::Failure;

/// The dependencies of a job.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct DependencyFlags {
    pub jobs: Vec<JobDependency>,
    /// Whether any one satisfied dependency is enough.
    pub any: bool,
    /// Whether the job also waits for all earlier jobs with the same name and user.
    pub singleton: bool,
}

/// Parses all values of `--after`: `12`, `success:12`, `start:12+5m`, `singleton`, and alternatives such as
/// `12?failure:13`.
pub fn parse_after(texts: &[String]) -> Result<DependencyFlags, Failure> {
    let mut after = DependencyFlags::default();
    for text in texts {
        if text == "singleton" {
            after.singleton = true;
            continue;
        }
        after.any |= text.contains('?');
        for one in text.split('?') {
            after.jobs.push(condition(one).ok_or_else(|| {
                Failure::usage(format!(
                    "invalid --after {one:?}: expected JOB or success:JOB, failure:JOB, end:JOB, start:JOB, same:JOB or singleton"
                ))
            })?);
        }
    }
    if after.any && texts.iter().filter(|text| *text != "singleton").count() > 1 {
        return Err(Failure::usage(
            "invalid --after: alternatives such as 12?13 cannot be combined with another --after",
        ));
    }
    Ok(after)
}

fn condition(text: &str) -> Option<JobDependency> {
    let (how, job) = text.split_once(':').unwrap_or(("success", text));
    let when = match how {
        "success" => JobCondition::Success,
        "failure" => JobCondition::Failure,
        "end" => JobCondition::End,
        "start" => JobCondition::Start,
        "same" => JobCondition::Same,
        _ => return None,
    };
    let (job, delay) = match job.split_once('+') {
        Some((job, delay)) => (job, Some(unit::parse_duration(delay).ok()?)),
        None => (job, None),
    };
    let (job, index) = match job.split_once('_') {
        Some((job, index)) => (job, Some(index.parse().ok()?)),
        None => (job, None),
    };
    Some(JobDependency { job: job.parse().ok()?, index, when, delay: delay.filter(|delay| *delay > Duration::ZERO) })
}

/// Converts a value of `--dependency`, such as `afterok:12:13,after:14+5`, to values of `--after`.
///
/// # Errors
/// Returns an error if a dependency type has no equivalent.
pub fn from_slurm_dependency(text: &str) -> Result<Vec<String>, String> {
    let mark = if text.contains('?') { '?' } else { ',' };
    let mut found = Vec::new();
    for one in text.split(mark).map(str::trim).filter(|one| !one.is_empty()) {
        if one == "singleton" {
            found.push(one.to_owned());
            continue;
        }
        let (how, jobs) = one.split_once(':').unwrap_or((one, ""));
        let how = match how {
            "after" => "start",
            "afterok" => "success",
            "afternotok" => "failure",
            "afterany" => "end",
            "aftercorr" => "same",
            _ => return Err(format!("--dependency={text}: {how:?} is not supported")),
        };
        if jobs.is_empty() {
            return Err(format!("--dependency={text}: the job is missing after {one}"));
        }
        found.extend(jobs.split(':').map(|job| match job.split_once('+') {
            Some((job, minutes)) => format!("{how}:{job}+{minutes}m"),
            None => format!("{how}:{job}"),
        }));
    }
    Ok(if mark == '?' { vec![found.join("?")] } else { found })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(texts: &[&str]) -> Result<DependencyFlags, Failure> {
        parse_after(&texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn after_flag_parses_dependency_conditions() {
        let all = after(&["12", "end:3_4", "start:5+10m", "singleton"]).unwrap();
        assert_eq!(all.jobs[0], JobDependency { job: 12, ..JobDependency::default() });
        assert_eq!((all.jobs[1].index, all.jobs[1].when), (Some(4), JobCondition::End));
        assert_eq!((all.jobs[2].delay, all.singleton, all.any), (Some(Duration::from_mins(10)), true, false));
        let any = after(&["success:1?failure:2"]).unwrap();
        assert_eq!((any.any, any.jobs.len()), (true, 2));
        for wrong in [&["never:3"][..], &["x"], &["1_x"], &["1?2", "3"]] {
            assert!(after(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn slurm_dependencies_are_translated() {
        assert_eq!(from_slurm_dependency("afterok:12:13,afterany:14").unwrap(), ["success:12", "success:13", "end:14"]);
        assert_eq!(
            from_slurm_dependency("after:1+5,singleton,aftercorr:2").unwrap(),
            ["start:1+5m", "singleton", "same:2"]
        );
        assert_eq!(from_slurm_dependency("afterok:1?afternotok:2").unwrap(), ["success:1?failure:2"]);
        assert!(from_slurm_dependency("afterburstbuffer:1").is_err() && from_slurm_dependency("afterok").is_err());
    }
}
