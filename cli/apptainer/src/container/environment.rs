//! Determines the environment variables in a container: the image's override the host's, and those from flags override
//! both.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::app;
use super::script::{self, ShellVariables, is_name};
use crate::args::ContainerFlags;
use crate::console;
use crate::failure::{ApptainerError, ErrorContext, Result};
use crate::settings::ENV_PREFIXES;

/// The directory of the image's environment scripts.
const ENV_SCRIPTS_DIR: &str = "/.singularity.d/env";
/// The directory in which the host's GPU libraries are mounted.
pub(crate) const GPU_LIBRARIES_DIR: &str = "/.singularity.d/libs";
/// Scripts of Apptainer that are replaced by this module.
const REPLACED_ENV_SCRIPTS: [&str; 4] = ["01-base.sh", "95-apps.sh", "99-base.sh", "99-runtimevars.sh"];
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Variables of the host that are kept even in a clean environment.
const ALWAYS_KEPT_VARIABLES: [&str; 11] = [
    "TERM",
    "http_proxy",
    "HTTP_PROXY",
    "https_proxy",
    "HTTPS_PROXY",
    "no_proxy",
    "NO_PROXY",
    "all_proxy",
    "ALL_PROXY",
    "ftp_proxy",
    "FTP_PROXY",
];
/// Variables with which a batch system tells a job which GPUs to use.
const GPU_SELECTION_VARIABLES: [&str; 7] = [
    "CUDA_VISIBLE_DEVICES",
    "CUDA_DEVICE_ORDER",
    "NVIDIA_VISIBLE_DEVICES",
    "ROCR_VISIBLE_DEVICES",
    "HIP_VISIBLE_DEVICES",
    "GPU_DEVICE_ORDINAL",
    "ZE_AFFINITY_MASK",
];

/// The marker after the output of the image's scripts.
const ENV_OUTPUT_MARKER: &str = "-- variables --";

/// The variables that are known before the container's root is entered.
#[derive(Debug, Default)]
pub(crate) struct EnvironmentRequest {
    host: ShellVariables,
    asked: ShellVariables,
    pub home: PathBuf,
    /// The image's app that was selected.
    pub app: Option<String>,
    /// Variables that describe the container.
    pub about: ShellVariables,
    /// Whether the requested values are taken literally.
    no_eval: bool,
}

impl EnvironmentRequest {
    /// Reads the host's variables and those of the flags.
    pub fn new(flags: &ContainerFlags) -> Result<EnvironmentRequest> {
        let (mut host, mut asked) = (ShellVariables::new(), ShellVariables::new());
        // Skip names that shells do not accept, such as those of exported bash functions.
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            let name = name.into_string().ok().filter(|name| is_name(name))?;
            match value.into_string() {
                Ok(value) => Some((name, value)),
                Err(_) => {
                    console::warning(format!("ignoring the variable {name}: its value is not valid UTF-8"));
                    None
                }
            }
        });
        for (name, value) in variables {
            let prefix = ENV_PREFIXES.iter().position(|prefix| name.starts_with(&format!("{prefix}ENV_")));
            if let Some(prefix) = prefix {
                let name = &name[ENV_PREFIXES[prefix].len() + "ENV_".len()..];
                // The newer prefix wins.
                if prefix == 0 || !asked.contains_key(name) {
                    asked.insert(name.to_owned(), value);
                }
            } else if ENV_PREFIXES.iter().any(|prefix| name.starts_with(&format!("{prefix}_"))) || is_own(&name) {
            } else if ALWAYS_KEPT_VARIABLES.contains(&name.as_str())
                || (!flags.cleanenv && !flags.no_env.contains(&name))
                || ((flags.nv || flags.rocm) && GPU_SELECTION_VARIABLES.contains(&name.as_str()))
            {
                host.insert(name, value);
            }
        }
        if flags.cleanenv {
            host.insert("LANG".into(), "C".into());
        }
        let text = |(name, value): (OsString, OsString)| Some((name.into_string().ok()?, value.into_string().ok()?));
        let of_host: ShellVariables = std::env::vars_os().filter_map(text).collect();
        for path in &flags.env_file {
            let text = fs_err::read_to_string(path)?;
            let found = script::assigned(&text, &of_host)
                .ok_or_else(|| ApptainerError::new(format!("{}: expected lines like NAME=value", path.display())))?;
            asked.extend(found);
        }
        for text in &flags.env {
            asked.extend(assignments(text)?);
        }
        asked.retain(|name, _| {
            let is_fixed = name == "HOME";
            if is_fixed {
                console::warning("HOME cannot be set as a variable; use --home");
            }
            !is_fixed
        });
        Ok(EnvironmentRequest {
            host,
            asked,
            app: flags.app.clone(),
            no_eval: flags.no_eval,
            ..EnvironmentRequest::default()
        })
    }

    /// Sets `APPTAINER_NAME`, and the same variable with the older prefix.
    pub fn describe(&mut self, name: &str, value: &str) {
        self.about.extend(ENV_PREFIXES.map(|prefix| (format!("{prefix}_{name}"), value.to_owned())));
    }

    /// Returns the variables for the program. The container's root must have been entered.
    pub fn compose(mut self) -> Result<ShellVariables> {
        let home = self.home.to_string_lossy().into_owned();
        let mut variables = self.about.clone();
        variables.insert("HOME".into(), home);
        of_image(&mut variables)?;
        if let Some(name) = &self.app {
            of_app(name, &mut variables)?;
        }
        if !self.no_eval {
            for (name, value) in &mut self.asked {
                *value = expanded(name, value, &variables)?;
            }
        }

        let libraries = |value: Option<String>| match value.filter(|value| !value.is_empty()) {
            Some(value) => format!("{value}:{GPU_LIBRARIES_DIR}"),
            None => GPU_LIBRARIES_DIR.to_owned(),
        };
        let asked = self.asked.remove("LD_LIBRARY_PATH");
        let value = libraries(asked.or_else(|| variables.remove("LD_LIBRARY_PATH")));
        variables.insert("LD_LIBRARY_PATH".into(), value);
        variables.entry("PS1".into()).or_insert_with(|| "Apptainer> ".into());

        let mut path = variables.remove("PATH").unwrap_or_else(|| DEFAULT_PATH.into());
        if let Some(before) = self.asked.remove("PREPEND_PATH") {
            path = format!("{before}:{path}");
        }
        if let Some(after) = self.asked.remove("APPEND_PATH") {
            path = format!("{path}:{after}");
        }
        variables.insert("PATH".into(), self.asked.remove("PATH").unwrap_or(path));
        variables.extend(self.asked);
        for (name, value) in self.host {
            variables.entry(name).or_insert(value);
        }
        Ok(variables)
    }
}

/// Expands a value as a shell in the container does between double quotes, so that `PATH=/opt:$PATH` works.
fn expanded(name: &str, value: &str, variables: &ShellVariables) -> Result<String> {
    if !value.contains(['$', '`']) {
        return Ok(value.to_owned());
    }
    let quoted = format!("\"{}\"", value.replace('"', "\\\""));
    if let Some(value) = script::assigned(&format!("value={quoted}"), variables).and_then(|mut one| one.remove("value"))
    {
        return Ok(value);
    }
    let mut shell = Command::new("/bin/sh");
    shell.env_clear().envs(variables).args(["-c", &format!("printf %s {quoted}")]).stdin(Stdio::null());
    let output = shell.output().ok().filter(|output| output.status.success());
    output.and_then(|output| String::from_utf8(output.stdout).ok()).ok_or_else(|| {
        ApptainerError::new(format!(
            "cannot expand the value of {name} with the image's /bin/sh; use --no-eval to pass it unchanged"
        ))
    })
}

/// Returns whether a variable is always set by the container itself.
fn is_own(name: &str) -> bool {
    name == super::CONTAINER_ROOT_ENV
        || matches!(name, "PATH" | "LD_LIBRARY_PATH" | "HOME" | "PS1" | "PWD" | "OLDPWD" | "SHLVL" | "_")
}

/// Parses a comma-separated list of `NAME=value`; a comma may also be part of a value.
fn assignments(text: &str) -> Result<ShellVariables> {
    let mut found: Vec<(String, String)> = Vec::new();
    for part in text.split(',') {
        match part.split_once('=').filter(|(name, _)| is_name(name)) {
            Some((name, value)) => found.push((name.to_owned(), value.to_owned())),
            None => {
                let last = found.last_mut().ok_or_else(|| {
                    ApptainerError::new(format!("invalid --env {text:?}: expected NAME=VALUE"))
                        .code(ApptainerError::USAGE)
                })?;
                last.1.push(',');
                last.1.push_str(part);
            }
        }
    }
    Ok(found.into_iter().collect())
}

/// Adds the variables that the image's scripts set.
fn of_image(variables: &mut ShellVariables) -> Result<()> {
    let mut scripts: Vec<PathBuf> = match fs_err::read_dir(ENV_SCRIPTS_DIR) {
        Ok(entries) => entries.filter_map(|entry| entry.ok().map(|entry| entry.path())).collect(),
        // Images from before Singularity 2.3 have a single script.
        Err(_) => vec!["/environment".into()],
    };
    let name = |path: &Path| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    scripts.retain(|path| {
        let is_script = path.extension().is_some_and(|end| end == "sh") || name(path) == "environment";
        is_script && path.is_file() && !REPLACED_ENV_SCRIPTS.contains(&name(path).as_str())
    });
    scripts.sort();
    source(&scripts, variables)?;
    // The image's directories come first, followed by default ones that it does not list.
    let path = variables.remove("PATH").unwrap_or_default();
    let missing = DEFAULT_PATH.split(':').filter(|directory| !path.split(':').any(|known| known == *directory));
    let path = path.split(':').filter(|directory| !directory.is_empty()).chain(missing).collect::<Vec<_>>().join(":");
    variables.insert("PATH".into(), path);
    Ok(())
}

/// Adds the variables of an app, whose programs and libraries come before the image's.
fn of_app(name: &str, variables: &mut ShellVariables) -> Result<()> {
    let directory = app::find(name)?;
    let shown = directory.display();
    for prefix in ENV_PREFIXES {
        variables.insert(format!("{prefix}_APPNAME"), name.to_owned());
    }
    variables.insert("SCIF_APPS".into(), format!("/{}", app::SCIF_APPS_DIR));
    let path = variables.remove("PATH").unwrap_or_default();
    variables.insert("PATH".into(), format!("{shown}/bin:{shown}:{path}"));
    let libraries = variables.remove("LD_LIBRARY_PATH").map(|value| format!(":{value}")).unwrap_or_default();
    variables.insert("LD_LIBRARY_PATH".into(), format!("{shown}/lib{libraries}"));
    let scripts = ["01-base.sh", "90-environment.sh"].map(|name| directory.join("scif/env").join(name));
    source(&scripts.into_iter().filter(|path| path.is_file()).collect::<Vec<_>>(), variables)
}

/// Adds the variables that scripts set.
fn source(scripts: &[PathBuf], variables: &mut ShellVariables) -> Result<()> {
    let mut known = variables.clone();
    known.entry("PATH".into()).or_insert_with(|| DEFAULT_PATH.into());
    let is_simple =
        scripts.iter().all(|path| fs_err::read_to_string(path).is_ok_and(|text| script::interpret(&text, &mut known)));
    *variables = if is_simple { known } else { by_shell(scripts, variables)? };
    Ok(())
}

/// Runs the scripts with the image's shell, and returns the resulting variables.
fn by_shell(scripts: &[PathBuf], variables: &ShellVariables) -> Result<ShellVariables> {
    // Apptainer's own shell knows bash's syntax, and continues after a missing file. Others can be taught the latter.
    let bash = ["/bin/bash", "/usr/bin/bash"].into_iter().find(|bash| Path::new(bash).is_file());
    let prelude = if bash.is_some() { "" } else { "alias source='command .' .='command .'\n" };
    // Redirect the scripts' output, so that it is not mixed with the program's.
    let program = format!(
        "{prelude}for apptainer_script in \"$@\"; do . \"$apptainer_script\"; done >&2; unset apptainer_script; \
         printf '\\n%s\\n' '{ENV_OUTPUT_MARKER}'; export -p"
    );
    let shell = Command::new(bash.unwrap_or("/bin/sh"))
        .env_clear()
        .env("PATH", DEFAULT_PATH)
        .envs(variables)
        .args(["-c", &program, "sh"])
        .args(scripts)
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output();
    let output = match shell {
        Ok(output) => output,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            console::warning("ignoring the image's environment scripts, because it has no /bin/sh");
            return Ok(variables.clone());
        }
        Err(error) => return Err(error).doing(|| "cannot run /bin/sh in the container".into()),
    };
    let text = String::from_utf8_lossy(&output.stdout);
    let mut found = ShellVariables::new();
    let is_read = text
        .split_once(&format!("\n{ENV_OUTPUT_MARKER}\n"))
        .is_some_and(|(_, text)| script::interpret(text, &mut found));
    if !is_read {
        let names: Vec<_> = scripts.iter().map(|path| path.display().to_string()).collect();
        return Err(ApptainerError::new(format!("the image's environment scripts failed ({})", names.join(", "))));
    }
    for name in ["PWD", "OLDPWD", "SHLVL", "_"] {
        found.remove(name);
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assignments_may_contain_commas() {
        let found = |text| assignments(text).map(|found| format!("{found:?}")).map_err(|error| error.code);
        assert_eq!(found("A=1,B=x=y").unwrap(), r#"{"A": "1", "B": "x=y"}"#);
        assert_eq!(found("A=0,1,2").unwrap(), r#"{"A": "0,1,2"}"#);
        assert_eq!(found("0=1").unwrap_err(), ApptainerError::USAGE);
    }
}
