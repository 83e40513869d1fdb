//! Shows an image's labels and scripts, without unpacking it.

use std::path::{Path, PathBuf};

use hoist_toolbox::json;
use serde_json::{Map, Value, json};

use crate::args::ImageInspectArgs;
use crate::console;
use crate::container::app;
use crate::failure::{ApptainerError, ErrorContext, Result};
use crate::image::metadata::{METADATA_DIR, labels};
use crate::sif::SifImage;
use crate::squashfs::SquashReader;

/// The files of an image.
pub(crate) enum ImageFiles {
    Directory(PathBuf),
    Image(Box<SquashReader>),
}

impl ImageFiles {
    fn open(path: &Path) -> Result<ImageFiles> {
        if path.is_dir() {
            return Ok(ImageFiles::Directory(path.to_owned()));
        }
        let shown = || path.display().to_string();
        Ok(ImageFiles::Image(Box::new(SifImage::open(path).doing(shown)?.system_partition().doing(shown)?)))
    }

    /// Reads a text file in `/.singularity.d`, or in the directory of an app.
    fn text(&self, directory: &str, name: &str) -> Result<Option<String>> {
        let path = format!("{directory}/{name}");
        let bytes = match self {
            ImageFiles::Directory(root) => std::fs::read(root.join(path)).ok(),
            ImageFiles::Image(reader) => reader.file(&path)?,
        };
        Ok(bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
    }

    /// Lists the names in a directory.
    fn names(&self, directory: &str) -> Result<Vec<String>> {
        let mut names = match self {
            ImageFiles::Directory(root) => {
                let entries = std::fs::read_dir(root.join(directory)).into_iter().flatten().flatten();
                entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
            }
            ImageFiles::Image(reader) => reader.names(directory)?,
        };
        names.sort();
        Ok(names)
    }

    /// Returns the scripts that set variables, with their full paths.
    fn environment(&self, directory: &str) -> Result<Vec<(String, String)>> {
        // The other scripts are the same in all images.
        let is_own = |name: &String| {
            name.ends_with(".sh")
                && (name.starts_with("10-docker") || name.starts_with('9') && name.contains("-environment"))
        };
        let names = self.names(&format!("{directory}/env"))?.into_iter().filter(is_own);
        let read = |name: String| {
            let text = self.text(directory, &format!("env/{name}"))?.unwrap_or_default();
            Ok((format!("/{directory}/env/{name}"), text))
        };
        names.map(read).collect()
    }

    /// Returns the directory with the metadata of an app.
    fn app(&self, name: &str) -> Result<String> {
        let names = self.names(app::SCIF_APPS_DIR)?;
        if names.iter().any(|known| known == name) {
            return Ok(format!("{}/{name}/scif", app::SCIF_APPS_DIR));
        }
        let known = if names.is_empty() {
            "it defines no apps".into()
        } else {
            format!("available apps: {}", names.join(", "))
        };
        Err(ApptainerError::new(format!("the image has no app {name:?}: {known}")))
    }
}

/// The attributes that are stored as one file each: the JSON key and the file name.
const TEXT_ATTRIBUTES: [(&str, &str); 5] = [
    ("deffile", "Singularity"),
    ("runscript", "runscript"),
    ("startscript", "startscript"),
    ("test", "test"),
    ("helpfile", "runscript.help"),
];

/// Returns the metadata of an image in a directory, in the format that is stored in `.sif` files.
pub(crate) fn describe(root: &Path) -> Result<Value> {
    everything(&ImageFiles::Directory(root.to_owned()))
}

fn everything(files: &ImageFiles) -> Result<Value> {
    let mut found = attributes(files, METADATA_DIR, |_| true)?;
    let apps = apps(files)?;
    if !apps.is_empty() {
        found.insert("apps".into(), apps.into());
    }
    Ok(document(found))
}

fn apps(files: &ImageFiles) -> Result<Map<String, Value>> {
    let app = |name: String| Ok((name.clone(), attributes(files, &files.app(&name)?, |_| true)?.into()));
    files.names(app::SCIF_APPS_DIR)?.into_iter().map(app).collect()
}

fn document(attributes: Map<String, Value>) -> Value {
    json!({ "data": { "attributes": attributes }, "type": "container" })
}

/// Returns the wanted parts of an image, or of the app in `directory`.
fn attributes(files: &ImageFiles, directory: &str, wanted: impl Fn(&str) -> bool) -> Result<Map<String, Value>> {
    let mut attributes = Map::new();
    for (name, file) in TEXT_ATTRIBUTES.into_iter().filter(|(name, _)| wanted(name)) {
        if let Some(text) = files.text(directory, file)? {
            attributes.insert(name.into(), text.trim_end_matches('\n').into());
        }
    }
    if wanted("environment") {
        let scripts = files.environment(directory)?.into_iter();
        let scripts = scripts.map(|(path, text)| (path, text.trim_end_matches('\n').into()));
        attributes.insert("environment".into(), Value::Object(scripts.collect()));
    }
    if wanted("labels") {
        let found = files.text(directory, "labels.json")?.unwrap_or_default();
        attributes.insert("labels".into(), json!(labels(found.as_bytes())));
    }
    Ok(attributes)
}

/// Runs `inspect`.
pub(crate) fn inspect(args: &ImageInspectArgs) -> Result<u8> {
    let files = ImageFiles::open(&args.image)?;
    if args.list_apps && !args.json && !args.all {
        let names: String = files.names(app::SCIF_APPS_DIR)?.iter().map(|name| format!("{name}\n")).collect();
        console::print(&names)?;
        return Ok(0);
    }
    let asked = [
        ("labels", args.labels),
        ("environment", args.environment),
        ("deffile", args.deffile),
        ("runscript", args.runscript),
        ("startscript", args.startscript),
        ("test", args.test),
        ("helpfile", args.helpfile),
    ];
    let nothing = asked.iter().all(|(_, asked)| !asked);
    let wanted = |name: &str| {
        args.all || (nothing && name == "labels") || asked.iter().any(|(known, asked)| *asked && *known == name)
    };
    let found = match &args.app {
        Some(name) => attributes(&files, &files.app(name)?, wanted)?,
        None => attributes(&files, METADATA_DIR, wanted)?,
    };
    if args.json || args.all {
        let found = match &args.app {
            _ if args.all => everything(&files)?,
            Some(name) => document(Map::from_iter([("apps".to_owned(), json!({ name: found }))])),
            None if args.list_apps => document(Map::from_iter([("apps".to_owned(), apps(&files)?.into())])),
            None => document(found),
        };
        console::print(&format!("{}\n", json::to_string_pretty(&found)?))?;
        return Ok(0);
    }
    let mut text = String::new();
    for (name, value) in &found {
        match value {
            Value::Object(values) => {
                for (key, value) in values {
                    let value = value.as_str().unwrap_or_default();
                    text.push_str(&match name.as_str() {
                        "labels" => format!("{key}: {value}\n"),
                        _ => format!("=== {key} ===\n{value}\n\n"),
                    });
                }
            }
            value => text.push_str(&format!("{}\n", value.as_str().unwrap_or_default())),
        }
    }
    console::print(&text)?;
    Ok(0)
}

/// Runs `run-help`.
pub(crate) fn help(path: &Path, app: Option<&str>) -> Result<u8> {
    let files = ImageFiles::open(path)?;
    let directory = app.map_or_else(|| Ok(METADATA_DIR.to_owned()), |name| files.app(name))?;
    let text = files.text(&directory, "runscript.help")?;
    console::print(&text.unwrap_or_else(|| "No help sections were defined for this image\n".into()))?;
    Ok(0)
}

/// Runs `sif list`.
pub(crate) fn list(path: &Path) -> Result<u8> {
    let image = SifImage::open(path).doing(|| path.display().to_string())?;
    let line = "-".repeat(78);
    let mut text =
        format!("{line}\n{:<5}|{:<8}|{:<8}|{:<26}|TYPE\n{line}\n", "ID", "GROUP", "LINK", "SIF POSITION (start-end)");
    for object in image.objects {
        let number = |id: u32| if id == 0 { "NONE".to_owned() } else { (id & 0x0fff_ffff).to_string() };
        let place = format!("{}-{}", object.offset, object.offset.saturating_add(object.size));
        let part = object.partition.map(|part| format!(" ({})", part.describe())).unwrap_or_default();
        let name = if object.name.is_empty() { String::new() } else { format!(" {}", object.name) };
        text.push_str(&format!(
            "{:<5}|{:<8}|{:<8}|{place:<26}|{}{part}{name}\n",
            object.id,
            number(object.group),
            number(object.link),
            object.kind.name()
        ));
    }
    console::print(&text)?;
    Ok(0)
}
