//! Adds the apps of a definition to an image: parts with their own programs, variables and run script (SCIF).

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use fs_err as fs;
use hoist_toolbox::json;

use super::definition::ScifApp;
use super::{files, script_text};
use crate::container::app;
use crate::failure::Result;
use crate::image::metadata::{self, Labels, METADATA_DIR, write_script};

/// Creates the directories, scripts and files of all apps. Returns the script that installs them, which runs after
/// `%post`.
pub(super) fn add(apps: &[ScifApp], root: &Path) -> Result<String> {
    let (mut install, mut shared) = (String::new(), "#!/bin/sh\n".to_owned());
    for app in apps {
        let name = &app.name;
        let (base, data) = (format!("{}/{name}", app::SCIF_APPS_DIR), format!("{}/{name}", app::SCIF_DATA_DIR));
        for directory in ["bin", "lib", "scif/env"].map(|part| format!("{base}/{part}")) {
            fs::create_dir_all(root.join(directory))?;
        }
        for directory in ["input", "output"] {
            fs::create_dir_all(root.join(&data).join(directory))?;
        }
        let write = |file: &str, text: &str| -> Result<()> {
            let path = root.join(&base).join("scif").join(file);
            fs::write(&path, text)?;
            Ok(fs::set_permissions(&path, PermissionsExt::from_mode(0o755))?)
        };
        write("env/01-base.sh", &variables(name))?;
        for (section, file) in [
            ("apprun", "runscript"),
            ("appstart", "startscript"),
            ("apptest", "test"),
            ("appenv", "env/90-environment.sh"),
        ] {
            if let Some(section) = app.script(section) {
                write(file, &script_text(section))?;
            }
        }
        if let Some(help) = app.script("apphelp") {
            fs::write(root.join(&base).join("scif/runscript.help"), &help.text)?;
        }
        let mut labels = Labels::from([("SCIF_APP_NAME".to_owned(), name.clone())]);
        labels.extend(app.labels.clone());
        fs::write(root.join(&base).join("scif/labels.json"), json::to_string_pretty(&labels)?)?;
        for (source, target) in &app.files {
            // The target is relative to the app's directory. Without a target, the file keeps its path there.
            let is_plain = !source.contains(['*', '?', '[']) && !source.starts_with("..");
            let target = if target.is_empty() && is_plain { source } else { target };
            files::copy(source, &format!("{base}/{target}"), None, root)?;
        }
        // An image without a shell can have apps, too, if nothing must be installed.
        if let Some(section) = app.script("appinstall") {
            let text = &section.text;
            install.push_str(&format!("\ncd /\n. /{base}/scif/env/01-base.sh\ncd /{base}\n{text}\ncd /\n"));
        }
        shared.push_str(&exports(name));
    }
    if !apps.is_empty() {
        fs::create_dir_all(root.join(METADATA_DIR).join("env"))?;
        write_script(root, "env/94-appsbase.sh", &shared)?;
        write_script(root, "env/95-apps.sh", metadata::APPS_ENV_SCRIPT)?;
    }
    Ok(install)
}

/// Returns the script that sets an app's base environment variables.
fn variables(name: &str) -> String {
    let (base, data) = (format!("/{}/{name}", app::SCIF_APPS_DIR), format!("/{}/{name}", app::SCIF_DATA_DIR));
    format!(
        "#!/bin/sh\nexport SCIF_APPNAME=\"{name}\"\nexport SCIF_APPROOT=\"{base}\"\nexport SCIF_APPMETA=\"{base}/scif\"\n\
         export SCIF_DATA=\"/{}\"\nexport SCIF_APPDATA=\"{data}\"\nexport SCIF_APPINPUT=\"{data}/input\"\n\
         export SCIF_APPOUTPUT=\"{data}/output\"\n",
        app::SCIF_DATA_DIR
    )
}

/// Returns the variables through which programs find an app while another one is active.
fn exports(name: &str) -> String {
    let id: String = name.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect();
    let (base, data) = (format!("/{}/{name}", app::SCIF_APPS_DIR), format!("/{}/{name}", app::SCIF_DATA_DIR));
    let parts = [
        ("DATA", data),
        ("META", format!("{base}/scif")),
        ("ROOT", base.clone()),
        ("BIN", format!("{base}/bin")),
        ("LIB", format!("{base}/lib")),
        ("ENV", format!("{base}/scif/env/90-environment.sh")),
        ("LABELS", format!("{base}/scif/labels.json")),
        ("RUN", format!("{base}/scif/runscript")),
    ];
    parts.iter().map(|(part, path)| format!("export SCIF_APP{part}_{id}=\"{path}\"\n")).collect()
}
