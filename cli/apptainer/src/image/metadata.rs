//! Adds Apptainer's files to an image: those in `/.singularity.d`, and the mount points that containers need.

use std::collections::BTreeMap;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use fs_err as fs;
use hoist_image::ContainerConfig;
use hoist_toolbox::json;

use crate::container::script::{is_name, quoted};
use crate::failure::Result;

pub(crate) const METADATA_DIR: &str = ".singularity.d";

/// The mount points that most containers need.
const MOUNT_POINT_DIRS: [(&str, u32); 12] = [
    (".singularity.d/actions", 0o755),
    (".singularity.d/env", 0o755),
    (".singularity.d/libs", 0o755),
    ("dev", 0o755),
    ("etc", 0o755),
    ("home", 0o755),
    ("proc", 0o755),
    ("root", 0o755),
    ("sys", 0o755),
    ("tmp", 0o1777),
    ("var", 0o755),
    ("var/tmp", 0o1777),
];
const MOUNT_POINT_FILES: [&str; 2] = ["etc/hosts", "etc/resolv.conf"];
const BASE_SYMLINKS: [(&str, &str); 6] = [
    ("singularity", ".singularity.d/runscript"),
    ("environment", ".singularity.d/env/90-environment.sh"),
    (".exec", ".singularity.d/actions/exec"),
    (".run", ".singularity.d/actions/run"),
    (".shell", ".singularity.d/actions/shell"),
    (".test", ".singularity.d/actions/test"),
];
/// The last line of each action's script, which other implementations run after setting the variables.
const ACTION_SCRIPTS: [(&str, &str); 5] = [
    ("exec", "exec \"$@\""),
    ("run", "exec /.singularity.d/runscript \"$@\""),
    ("shell", "exec /bin/sh \"$@\""),
    ("start", "[ ! -x /.singularity.d/startscript ] || exec /.singularity.d/startscript \"$@\""),
    ("test", "[ ! -x /.singularity.d/test ] || exec /.singularity.d/test \"$@\""),
];
/// Sets defaults. Other implementations apply the user's variables after this script.
const BASE_ENV_SCRIPT: &str = "#!/bin/sh\n\
    LD_LIBRARY_PATH=\"${LD_LIBRARY_PATH:+$LD_LIBRARY_PATH:}/.singularity.d/libs\"\n\
    PS1=\"Apptainer> \"\nexport LD_LIBRARY_PATH PS1\n";

/// Selects an app. Other implementations run this script before an action.
pub(crate) const APPS_ENV_SCRIPT: &str = "#!/bin/sh\n\
    if [ -n \"${SINGULARITY_APPNAME:-}\" ]; then\n    \
    SCIF_APPS=/scif/apps\n    SCIF_APPROOT=\"$SCIF_APPS/$SINGULARITY_APPNAME\"\n    \
    PATH=\"$SCIF_APPROOT/bin:$SCIF_APPROOT:$PATH\"\n    \
    LD_LIBRARY_PATH=\"$SCIF_APPROOT/lib${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}\"\n    \
    export SINGULARITY_APPNAME SCIF_APPS SCIF_APPROOT PATH LD_LIBRARY_PATH\n    \
    for script in 01-base.sh 90-environment.sh; do\n        \
    [ ! -f \"$SCIF_APPROOT/scif/env/$script\" ] || . \"$SCIF_APPROOT/scif/env/$script\"\n    \
    done\nfi\n";

pub(crate) type Labels = BTreeMap<String, String>;

/// Adds the files that every image needs, if they are missing.
pub(crate) fn add_base(root: &Path) -> Result<()> {
    for (name, mode) in MOUNT_POINT_DIRS {
        let path = root.join(name);
        // Keep links, even if their target only exists once something is mounted.
        if fs::symlink_metadata(&path).is_err() {
            fs::create_dir_all(&path)?;
            fs::set_permissions(&path, PermissionsExt::from_mode(mode))?;
        }
    }
    for name in MOUNT_POINT_FILES {
        let path = root.join(name);
        if fs::symlink_metadata(&path).is_err() {
            fs::write(&path, "")?;
        }
    }
    for (name, target) in BASE_SYMLINKS {
        if fs::symlink_metadata(root.join(name)).is_err() {
            symlink(target, root.join(name))?;
        }
    }
    for (name, last) in ACTION_SCRIPTS {
        let text = format!("#!/bin/sh\nfor file in /.singularity.d/env/*.sh; do . \"$file\"; done\n{last}\n");
        write_script(root, &format!("actions/{name}"), &text)?;
    }
    if !root.join(METADATA_DIR).join("env/90-environment.sh").exists() {
        write_script(root, "env/90-environment.sh", "#!/bin/sh\n")?;
    }
    write_script(root, "env/99-base.sh", BASE_ENV_SCRIPT)
}

/// Writes an executable file below `/.singularity.d`.
pub(crate) fn write_script(root: &Path, name: &str, text: &str) -> Result<()> {
    let path = root.join(METADATA_DIR).join(name);
    fs::write(&path, text)?;
    Ok(fs::set_permissions(&path, PermissionsExt::from_mode(0o755))?)
}

/// Converts the settings of an OCI image to scripts.
pub(crate) fn add_oci(root: &Path, config: &ContainerConfig) -> Result<()> {
    write_script(root, "env/10-docker2singularity.sh", &variables(&config.env))?;
    let entrypoint = config.entrypoint.as_deref().unwrap_or_default();
    write_script(root, "runscript", &runscript(entrypoint, config.cmd.as_deref().unwrap_or_default()))
}

fn variables(env: &[String]) -> String {
    let mut text = "#!/bin/sh\n".to_owned();
    for (name, value) in env.iter().filter_map(|line| line.split_once('=')).filter(|(name, _)| is_name(name)) {
        let escaped = value.replace('\\', r"\\").replace('"', "\\\"").replace('$', r"\$").replace('`', r"\`");
        text.push_str(&match name {
            "PATH" => format!("export PATH=\"{escaped}\"\n"),
            _ => format!("export {name}=\"${{{name}:-\"{escaped}\"}}\"\n"),
        });
    }
    text
}

/// Returns a script that starts the entrypoint with the arguments, or with the command if there are none.
fn runscript(entrypoint: &[String], command: &[String]) -> String {
    let words = |words: &[String]| words.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" ");
    let nothing = entrypoint.is_empty() && command.is_empty();
    let (entry, command) = (words(entrypoint), if nothing { quoted("/bin/sh") } else { words(command) });
    let start = [&entry, "\"$@\""].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ");
    format!(
        "#!/bin/sh\nOCI_ENTRYPOINT={}\nOCI_CMD={}\n[ $# -gt 0 ] || set -- {command}\nexec {start}\n",
        quoted(&entry),
        quoted(&command)
    )
}

/// Returns the entrypoint and the command in the runscript of an OCI image, for images without a shell.
pub(crate) fn parse_oci_runscript(runscript: &str) -> Option<(Vec<String>, Vec<String>)> {
    use crate::container::script::words;
    let value = |name: &str| {
        let line = runscript.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='))?;
        words(&words(line)?.concat())
    };
    Some((value("OCI_ENTRYPOINT")?, value("OCI_CMD")?))
}

/// Parses the labels of an image.
pub(crate) fn labels(text: &[u8]) -> Labels {
    let values: BTreeMap<String, serde_json::Value> = json::from_slice(text).unwrap_or_default();
    let text = |value: serde_json::Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    values.into_iter().map(|(name, value)| (name, text(value))).collect()
}

/// Returns the labels that describe how an image was built.
pub(crate) fn build_labels(header: &BTreeMap<String, String>, architecture: &str) -> Labels {
    let now = jiff::ZonedDateTime::now();
    let mut labels = Labels::from([
        ("org.label-schema.schema-version".into(), "1.0".into()),
        ("org.label-schema.build-arch".into(), architecture.to_owned()),
        ("org.label-schema.build-date".into(), now.strftime("%A_%-d_%B_%Y_%-H:%-M:%-S_%Z").to_string()),
        ("org.label-schema.usage.apptainer.version".into(), crate::APPTAINER_VERSION.into()),
    ]);
    labels.extend(
        header.iter().map(|(key, value)| (format!("org.label-schema.usage.singularity.deffile.{key}"), value.clone())),
    );
    labels
}

/// Writes the labels of an image.
pub(crate) fn write_labels(root: &Path, labels: &Labels) -> Result<()> {
    Ok(fs::write(root.join(METADATA_DIR).join("labels.json"), json::to_string_pretty(labels)?)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container::script::{ShellVariables, interpret};

    #[test]
    fn image_variables_round_trip_through_env_script() {
        let env = ["PATH=/opt/bin:/bin", "A=x \"y\" `z` $HOME \\", "B=", "1=x"].map(str::to_owned);
        let mut found = ShellVariables::new();
        assert!(interpret(&variables(&env), &mut found));
        let wanted = [("A", "x \"y\" `z` $HOME \\"), ("B", ""), ("PATH", "/opt/bin:/bin")];
        assert_eq!(found, wanted.map(|(name, value)| (name.to_owned(), value.to_owned())).into());
    }

    #[test]
    fn runscript_runs_the_same_command_as_docker() {
        let run = |entrypoint: &[&str], command: &[&str], arguments: &[&str]| {
            let own = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
            let script = runscript(&own(entrypoint), &own(command));
            assert_eq!(parse_oci_runscript(&script), Some((own(entrypoint), own(command))));
            let output = std::process::Command::new("sh").args(["-c", &script, "sh"]).args(arguments).output().unwrap();
            String::from_utf8(output.stdout).unwrap()
        };
        let print = ["printf", "%s|"];
        assert_eq!(run(&print, &["it's", "$HOME"], &[]), "it's|$HOME|");
        assert_eq!(run(&print, &["it's"], &["a b", "*"]), "a b|*|");
        assert_eq!(run(&[], &["echo", "x"], &[]), "x\n");
        assert_eq!(run(&[], &["echo", "x"], &["echo", "$y"]), "$y\n");
    }
}
