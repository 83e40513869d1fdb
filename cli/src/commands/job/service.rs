//! Runs a service of a compose file as a job, with the flags in its `x-hoist-job` key.

use std::path::PathBuf;

use clap::{Parser, error::ContextKind};
use hoist_compose::model::Project;
use hoist_convert::one_off;
use hoist_proto::spec::{ContainerSpec, RestartPolicy};
use hoist_toolbox::json;
use serde_json::Value;

use super::request::given;
use crate::{
    Context,
    args::job::{JobFlags, SubmitFlags},
    commands::compose::{self, ProjectArgs},
    failure::Failure,
    invalid_value,
};

/// The key of a service with the job's flags, by their long names.
const JOB_EXTENSION_KEY: &str = "x-hoist-job";
/// Flags that select what to run, which the service already defines.
const SOURCE_FLAGS: [&str; 4] = ["script", "image", "service", "file"];
/// Lists that are replaced as a whole, because the user sets them with a single value.
const REPLACED_LIST_FIELDS: [&str; 3] = ["entrypoint", "command", "device_requests"];

#[derive(Debug, Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
struct JobExtensionParser {
    #[command(flatten)]
    job: JobFlags,
}

/// Reads a service, and returns its flags for the queue and its container.
///
/// # Errors
/// Returns an error if the files are invalid, the service does not exist, or `x-hoist-job` has invalid flags.
pub async fn read(cx: &Context, files: &[PathBuf], name: &str) -> Result<(JobFlags, ContainerSpec), Failure> {
    let args = ProjectArgs { files: files.to_vec(), ..ProjectArgs::default() };
    let args = compose::select_project(cx, &args).await;
    let project = compose::load(cx, &args)?;
    let project = project.with_targets_enabled(&[name.to_owned()]).map_err(|error| Failure::from_error(&error))?;
    let service = project.services.get(name);
    let keys =
        service.and_then(|service| service.extensions.get(JOB_EXTENSION_KEY)).map_or(Ok(JobFlags::default()), flags);
    let mut keys = keys.map_err(|why| Failure::usage(format!("service {name:?}: {JOB_EXTENSION_KEY}: {why}")))?;
    // Like the other paths of a compose file, this one begins at the project's directory.
    keys.send = keys.send.map(|flag| project.working_dir.join(flag).to_string_lossy().into_owned());
    Ok((keys, container(&project, name)?))
}

fn container(project: &Project, name: &str) -> Result<ContainerSpec, Failure> {
    let read = |path: &str| fs_err::read(path).map_err(|error| error.to_string());
    let made = one_off(project, name, "job", read).map_err(|problems| Failure::new(problems.join("\n")))?;
    let mut container = made.container;
    container.name = String::new();
    container.restart = RestartPolicy::No;
    container.labels.remove("com.docker.compose.oneoff");
    container.labels.remove("com.docker.compose.slug");
    container.labels.remove("com.docker.compose.container-number");
    // The project's networks exist only while the project is up. A job with several tasks gets its own network.
    container.networks.clear();
    container.ports.clear();
    Ok(container)
}

/// Parses the value of `x-hoist-job`, such as `{priority: 5, time: 4h, checkpoint: true, after: [12, end:13]}`.
fn flags(value: &Value) -> Result<JobFlags, String> {
    let Value::Object(keys) = value else { return Err(format!("expected flags with their values, not {value}")) };
    let mut words = Vec::new();
    for (key, value) in keys {
        if SOURCE_FLAGS.contains(&key.as_str()) {
            return Err(format!("{key} cannot be set for a service, which already defines what to run"));
        }
        let values = if let Value::Array(values) = value { values.iter().collect() } else { vec![value] };
        for value in values {
            match value {
                Value::Bool(true) => words.push(format!("--{key}")),
                Value::Bool(false) => {}
                Value::String(text) => words.push(format!("--{key}={text}")),
                Value::Number(number) => words.push(format!("--{key}={number}")),
                Value::Null | Value::Array(_) | Value::Object(_) => {
                    return Err(format!("invalid value {value} for {key}"));
                }
            }
        }
    }
    JobExtensionParser::try_parse_from(&words).map(|keys| keys.job).map_err(|error| {
        let of = |kind| error.get(kind).map(|value| value.to_string().trim_start_matches("--").to_owned());
        match (error.kind(), of(ContextKind::InvalidArg)) {
            (clap::error::ErrorKind::UnknownArgument, Some(key)) => {
                let near = of(ContextKind::SuggestedArg).map(|near| format!("; did you mean {near:?}?"));
                format!("unknown key {key:?}{}", near.unwrap_or_default())
            }
            _ => invalid_value::describe(&error).unwrap_or_else(|| {
                error.to_string().trim_start_matches("error: ").lines().next().unwrap_or_default().to_owned()
            }),
        }
    })
}

/// Applies the flags from the command line to the service's container.
///
/// # Errors
/// Returns an error if the flags are invalid.
pub fn apply_flags(mut container: ContainerSpec, typed: &SubmitFlags) -> Result<ContainerSpec, Failure> {
    if !typed.words.is_empty() {
        container.command = Some(typed.words.clone());
    }
    let image = vec![container.image.clone()];
    let plain = given(&SubmitFlags { words: image.clone(), ..SubmitFlags::default() })?;
    let typed = given(&SubmitFlags { words: image, ..typed.clone() })?;
    container.mounts.retain(|mount| typed.mounts.iter().all(|new| new.target != mount.target));
    container.ulimits.retain(|limit| typed.ulimits.iter().all(|new| new.name != limit.name));
    let json = |spec: &ContainerSpec| json::to_value(&spec).map_err(|error| Failure::from_error(&error));
    let mut merged = json(&container)?;
    merge_overrides(&mut merged, &json(&plain)?, json(&typed)?);
    json::from_value(&merged).map_err(|error| Failure::from_error(&error))
}

/// Applies the values in `typed` that differ from the defaults in `plain`.
fn merge_overrides(base: &mut Value, plain: &Value, typed: Value) {
    let (Value::Object(base), Value::Object(typed)) = (base, typed) else { return };
    for (key, typed) in typed {
        let plain = plain.get(&key).unwrap_or(&Value::Null);
        if typed == *plain {
            continue;
        }
        let Some(base) = base.get_mut(&key) else {
            base.insert(key, typed);
            continue;
        };
        match (base, typed) {
            (base @ Value::Object(_), typed) if ["resources", "security", "namespaces"].contains(&key.as_str()) => {
                merge_overrides(base, plain, typed);
            }
            (Value::Object(base), Value::Object(typed))
                if ["labels", "annotations", "sysctls", "storage_options"].contains(&key.as_str()) =>
            {
                base.extend(typed);
            }
            (Value::Array(base), Value::Array(typed)) if !REPLACED_LIST_FIELDS.contains(&key.as_str()) => {
                base.extend(typed)
            }
            (base, typed) => *base = typed,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn extension_keys_are_parsed_as_job_flags() {
        let job =
            flags(&json!({"priority": -5, "time": "4h", "checkpoint": true, "hold": false, "after": [12, "end:13"]}));
        let job = job.unwrap();
        assert_eq!((job.priority, job.time.as_deref(), job.checkpoint, job.hold), (Some(-5), Some("4h"), true, false));
        assert_eq!(job.after, ["12", "end:13"]);
        for (wrong, words) in [
            (json!(true), "expected flags with their values, not true"),
            (json!({"prioriti": 1}), "unknown key \"prioriti\"; did you mean \"priority\"?"),
            (json!({"tasks": 0}), "invalid value \"0\" for --tasks: expected at least 1"),
            (json!({"checkpoint": "yes"}), "unexpected value 'yes' for '--checkpoint'"),
            (json!({"image": "x"}), "image cannot be set for a service"),
            (json!({"time": null}), "invalid value null for time"),
            (json!({"gpus": 1}), "unknown key \"gpus\""),
        ] {
            let why = flags(&wrong).unwrap_err();
            assert!(why.contains(words), "{wrong}: {why}");
        }
    }

    #[test]
    fn command_line_flags_override_the_service() {
        let container = ContainerSpec {
            image: "trainer".into(),
            command: Some(vec!["train".into()]),
            env: vec!["A=1".into()],
            labels: [("a".to_owned(), "1".to_owned())].into(),
            hostname: Some("of-service".into()),
            shm_size: Some(1),
            ..ContainerSpec::default()
        };
        let typed = |words: &[&str]| {
            #[derive(Parser)]
            #[command(no_binary_name = true, disable_help_flag = true)]
            struct TestCommandLine {
                #[command(flatten)]
                flags: SubmitFlags,
            }
            apply_flags(container.clone(), &TestCommandLine::try_parse_from(words).unwrap().flags).unwrap()
        };
        assert_eq!(typed(&[]), container);
        let flags = ["--cap-add", "NET_ADMIN", "--memory", "1g", "--label", "b=2", "--network", "host", "-e", "B=2"];
        let more =
            ["--hostname", "typed", "--privileged", "--entrypoint", "sh", "--shm-size", "2g", "--ulimit", "nofile=9"];
        let all = typed(&[&flags[..], &more, &["eval.py"]].concat());
        assert_eq!(all.command.unwrap(), ["eval.py"]);
        assert_eq!(all.entrypoint.unwrap(), ["sh"]);
        assert_eq!(all.env, ["A=1", "B=2"]);
        assert_eq!(all.labels.len(), 2);
        assert_eq!((all.hostname.as_deref(), all.shm_size), (Some("typed"), Some(2 << 30)));
        assert_eq!((all.resources.memory, all.ulimits.len()), (Some(1 << 30), 1));
        assert!(all.security.privileged && all.security.cap_add.len() == 1, "{:?}", all.security);
        assert_eq!(all.network_mode, hoist_proto::spec::NetworkMode::Host);
    }
}
