//! Builds images: one stage after the other from its base, with the files and scripts of the definition.
//!
//! `%post` runs as root in a user namespace that maps only the caller's ID. All files in the image belong to the caller
//! until it is packed, and to root afterwards.

mod apps;
mod definition;
mod files;
pub(crate) mod guard;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use fs_err as fs;
use hoist_image::Platform;

use crate::args::{ImageBuildArgs, ImagePullArgs, RegistryFlags};
use crate::console;
use crate::container::plan::APT_CONFIG_PATH;
use crate::container::supervise::code;
use crate::container::{own_program, script};
use crate::failure::{ApptainerError, ErrorContext, Result};
use crate::image::cache::{BuildTempDir, ImageCache, make_accessible};
use crate::image::registry::{self, platform};
use crate::image::source::ImageSource;
use crate::image::{local, metadata, remove_uncached_blobs, write_oci};
use crate::inspect;
use crate::sif::{self, SifDataType, SifImage};
use crate::squashfs;
use definition::{DefinitionSection, DefinitionStage};
use guard::BuildCleanerProcess;

/// The file to which `%post` can write labels.
const BUILD_LABELS_FILE: &str = ".build.labels";

/// Settings of a build.
struct DefinitionBuilder<'a> {
    cache: ImageCache,
    registry: &'a RegistryFlags,
    platform: Platform,
    /// Flags for the containers in which scripts run.
    flags: Vec<String>,
    notest: bool,
    force: bool,
}

/// A stage that is built.
struct BuiltStage {
    name: Option<String>,
    root: PathBuf,
    architecture: String,
    _directory: BuildTempDir,
}

/// Returns an error if the target exists and must not be replaced.
fn check_target(target: &Path, force: bool) -> Result<()> {
    if fs::symlink_metadata(target).is_err() {
        return Ok(());
    }
    if !force {
        return Err(ApptainerError::new(format!("{} already exists; replace it with --force", target.display())));
    }
    // Replace only images, because other directories may contain any data.
    if target.is_dir() && !target.join(metadata::METADATA_DIR).is_dir() {
        return Err(ApptainerError::new(format!("{} is a directory but not an image", target.display())));
    }
    Ok(())
}

/// Runs `pull`.
pub(crate) fn pull(args: ImagePullArgs) -> Result<u8> {
    let (file, source) = match &args.words[..] {
        [file, source] => (Some(file), source),
        [source, ..] => (None, source),
        [] => return Err(ApptainerError::new("pull needs an image")),
    };
    let source = ImageSource::parse(source)?;
    if matches!(source, ImageSource::Path(_) | ImageSource::Instance(_)) {
        return Err(ApptainerError::new(
            "pull needs an image in a registry or an archive, such as docker://python:3.13",
        ));
    }
    let file = args.name.as_ref().or(file).map_or_else(|| source.file_name().into(), PathBuf::from);
    let folder = || ["PULLDIR", "PULLFOLDER"].into_iter().find_map(crate::settings::variable).map(PathBuf::from);
    let target = args.dir.or_else(folder).unwrap_or_default().join(file);
    check_target(&target, args.force)?;
    let registry = args.registry.complete();
    if let ImageSource::Oras(name) = &source {
        if args.sandbox {
            return Err(ApptainerError::new(
                "--sandbox cannot be used with oras://; pull the file, then use build --sandbox",
            ));
        }
        let cache = ImageCache::open()?;
        let platform = platform(args.arch.as_deref())?;
        let blob = registry::wait(async { registry::find(name, &platform, &registry).await?.fetch_sif(&cache).await })?;
        // Use a temporary name until the file is complete.
        let part = PathBuf::from(format!("{}.part", target.display()));
        fs::copy(&blob, &part)?;
        fs::set_permissions(&part, PermissionsExt::from_mode(0o755))?;
        fs::rename(&part, &target)?;
        remove_uncached_blobs(&cache, &registry, &[blob])?;
        return Ok(0);
    }
    let builder = DefinitionBuilder {
        cache: ImageCache::open()?.with_tmpdir(args.tmpdir.as_deref())?,
        registry: &registry,
        platform: platform(args.arch.as_deref())?,
        flags: Vec::new(),
        notest: true,
        force: args.force,
    };
    builder.build(&text_of(&source)?, &target, args.sandbox)
}

/// Runs `build`.
pub(crate) fn build(args: ImageBuildArgs) -> Result<u8> {
    let target = args.target.strip_prefix("./").unwrap_or(&args.target).to_owned();
    check_target(&target, args.force)?;
    let mut given = BTreeMap::new();
    if let Some(path) = &args.build_arg_file
        && !script::interpret_env_file(&fs::read_to_string(path)?, &mut given)
    {
        return Err(ApptainerError::new(format!("{}: expected lines like NAME=value", path.display())));
    }
    for text in &args.build_arg {
        let (name, value) = text.split_once('=').ok_or_else(|| {
            ApptainerError::new(format!("invalid --build-arg {text:?}: expected NAME=VALUE"))
                .code(ApptainerError::USAGE)
        })?;
        given.insert(name.to_owned(), value.to_owned());
    }
    let source = ImageSource::parse(&args.source)?;
    let text = match &source {
        ImageSource::Path(path) if path.is_file() && matches!(SifImage::open(path), Err(sif::SifError::Unknown)) => {
            let text = hoist_toolbox::text_file::read(path)?;
            definition::substitute_variables(&text, &given).doing(|| path.display().to_string())?
        }
        source => text_of(source)?,
    };
    let mut flags: Vec<String> = args.bind.iter().flat_map(|bind| ["--bind".into(), bind.clone()]).collect();
    flags.extend(args.mount.iter().flat_map(|mount| ["--mount".into(), mount.clone()]));
    flags.extend(
        [(args.nv, "--nv"), (args.rocm, "--rocm")].iter().filter(|(on, _)| *on).map(|(_, flag)| (*flag).into()),
    );
    let registry = args.registry.complete();
    let builder = DefinitionBuilder {
        cache: ImageCache::open()?.with_tmpdir(args.tmpdir.as_deref())?,
        registry: &registry,
        platform: platform(args.arch.as_deref())?,
        flags,
        notest: args.notest,
        force: args.force,
    };
    builder.build(&text, &target, args.sandbox)
}

/// Returns the text of a definition that only copies a single image.
fn text_of(source: &ImageSource) -> Result<String> {
    let tagged = |path: &Path, tag: &Option<String>| {
        tag.iter().fold(path.display().to_string(), |path, tag| format!("{path}:{tag}"))
    };
    let (kind, from) = match source {
        ImageSource::Docker(name) => ("docker", name.familiar()),
        ImageSource::DockerArchive(path, tag) => ("docker-archive", tagged(path, tag)),
        ImageSource::OciArchive(path, tag) => ("oci-archive", tagged(path, tag)),
        ImageSource::Oci(path, tag) => ("oci", tagged(path, tag)),
        // Keep the path as it was typed: the image stores this text, and must not reveal the builder's directories.
        ImageSource::Path(path) => ("localimage", fs::metadata(path).map(|_| path.display().to_string())?),
        ImageSource::Oras(_) => {
            return Err(ApptainerError::new("an image from oras:// does not need to be built; use pull"));
        }
        ImageSource::Instance(_) => return Err(ApptainerError::new("an instance cannot be built")),
    };
    Ok(format!("bootstrap: {kind}\nfrom: {from}\n"))
}

impl DefinitionBuilder<'_> {
    fn build(&self, text: &str, target: &Path, sandbox: bool) -> Result<u8> {
        let stages = definition::parse(text)?;
        let mut done: Vec<BuiltStage> = Vec::new();
        let mut cleaner = BuildCleanerProcess::start()?;
        let last = stages.len() - 1;
        let parent = target.parent().filter(|path| !path.as_os_str().is_empty()).unwrap_or(Path::new("."));
        for (number, stage) in stages.iter().enumerate() {
            // A directory can only be moved within its file system.
            let directory =
                if sandbox && number == last { BuildTempDir::new(parent)? } else { self.cache.temporary()? };
            cleaner.add(directory.path())?;
            let built = self.stage(stage, directory, &done)?;
            done.push(built);
        }
        let image = done.pop().ok_or_else(|| ApptainerError::new("the definition has no stages"))?;
        self.describe(&stages[last], text, &image)?;
        if !self.notest && stages[last].script("test").is_some() {
            console::info("Running %test");
            self.run_in(&image, "test", &[], &[])?;
        }
        let _ = fs::remove_file(image.root.join(&APT_CONFIG_PATH[1..]));
        fs::set_permissions(&image.root, PermissionsExt::from_mode(0o755))?;
        if sandbox {
            if target.exists() {
                crate::image::cache::remove(target)?;
            }
            fs::rename(&image.root, target)?;
        } else {
            console::info(format!("Writing {}", target.display()));
            make_accessible(&image.root)?;
            cleaner.add(&sif::partial_path(target))?;
            if target.is_dir() {
                crate::image::cache::remove(target)?;
            }
            let about = serde_json::to_vec(&inspect::describe(&image.root)?)?;
            let objects = [
                (SifDataType::DEFINITION, "", text.as_bytes().to_vec()),
                (SifDataType::JSON, "inspect-metadata.json", about),
            ];
            sif::create(target, &image.root, &image.architecture, &objects).doing(|| target.display().to_string())?;
        }
        console::info(format!("Build complete: {}", target.display()));
        Ok(0)
    }

    fn stage(&self, stage: &DefinitionStage, directory: BuildTempDir, earlier: &[BuiltStage]) -> Result<BuiltStage> {
        let root = directory.path().join("rootfs");
        fs::create_dir(&root)?;
        if let Some(pre) = stage.script("pre") {
            self.run_on_host("pre", pre, &root, directory.path())?;
        }
        let architecture = self.base(stage, &root)?;
        metadata::add_base(&root)?;
        let done = BuiltStage { name: stage.header.get("stage").cloned(), root, architecture, _directory: directory };
        let (from_stages, from_host): (Vec<_>, Vec<_>) = stage.files.iter().partition(|files| files.from.is_some());
        for files in from_stages {
            let name = files.from.as_deref().unwrap_or_default();
            let by_number = || name.parse().ok().and_then(|number: usize| earlier.get(number));
            let from = earlier.iter().find(|done| done.name.as_deref() == Some(name)).or_else(by_number);
            let from =
                from.ok_or_else(|| ApptainerError::new(format!("%files from {name}: no earlier stage has this name")))?;
            for (source, target) in &files.files {
                files::copy(source, target, Some(&from.root), &done.root)?;
            }
        }
        if let Some(setup) = stage.script("setup") {
            self.run_on_host("setup", setup, &done.root, done._directory.path())?;
        }
        for (source, target) in from_host.iter().flat_map(|files| &files.files) {
            files::copy(source, target, None, &done.root)?;
        }
        let mut post = stage.sections.get("post").cloned().unwrap_or_default();
        post.text.push_str(&apps::add(&stage.apps, &done.root)?);
        if !post.text.trim().is_empty() {
            console::info("Running %post");
            let path = done.root.join(".post.script");
            fs::write(&path, &post.text)?;
            fs::set_permissions(&path, PermissionsExt::from_mode(0o755))?;
            let words = interpreter(&post, Path::new("/.post.script"));
            let more = [
                "--writable",
                "--env",
                "APPTAINER_LABELS=/.build.labels",
                "--env",
                "SINGULARITY_LABELS=/.build.labels",
            ];
            self.run_in(&done, "exec", &more, &words)?;
            fs::remove_file(&path)?;
        }
        Ok(done)
    }

    /// Writes the files of a stage's base image, and returns its architecture.
    fn base(&self, stage: &DefinitionStage, root: &Path) -> Result<String> {
        let kind = stage.header.get("bootstrap").map(|kind| kind.to_ascii_lowercase()).unwrap_or_default();
        let from = || {
            let from = stage.header.get("from").filter(|from| !from.is_empty());
            from.ok_or_else(|| ApptainerError::new(format!("Bootstrap: {kind} needs a \"From:\" line")))
        };
        let native = || sif::architecture().to_owned();
        if stage.header.get("fingerprints").is_some_and(|keys| !keys.is_empty()) {
            return Err(ApptainerError::new("\"Fingerprints:\" is not supported: image signatures cannot be checked"));
        }
        match kind.as_str() {
            "docker" => {
                let parts = ["registry", "namespace"].map(|key| stage.header.get(key).filter(|part| !part.is_empty()));
                let name: String = parts.into_iter().flatten().map(|part| format!("{part}/")).collect();
                let ImageSource::Docker(name) = ImageSource::parse(OsStr::new(&format!("docker://{name}{}", from()?)))?
                else {
                    return Err(ApptainerError::new("invalid image name"));
                };
                let image = registry::wait(async {
                    registry::find(&name, &self.platform, self.registry).await?.fetch(&self.cache).await
                })?;
                console::info(format!("Unpacking {}", name.familiar()));
                write_oci(&image, root)?;
                remove_uncached_blobs(&self.cache, self.registry, &image.layers)?;
                Ok(image.config.platform().architecture)
            }
            "docker-archive" | "oci" | "oci-archive" => {
                let source = ImageSource::parse(OsStr::new(&format!("{kind}:{}", from()?)))?;
                let image = local(&source, &self.cache, &self.platform)?;
                console::info(format!("Unpacking {}", from()?));
                write_oci(&image.fetched, root)?;
                Ok(image.fetched.config.platform().architecture)
            }
            "localimage" => {
                let path = Path::new(from()?);
                if path.is_dir() {
                    files::tree(path, root, false)?;
                    return Ok(native());
                }
                let reader =
                    SifImage::open(path).and_then(|image| image.root()).doing(|| path.display().to_string())?;
                squashfs::extract(&reader, root)?;
                Ok(native())
            }
            "oras" => {
                let source = ImageSource::parse(OsStr::new(&format!("oras://{}", from()?)))?;
                files::tree(&crate::image::root(&source, self.registry)?, root, false)?;
                Ok(native())
            }
            "scratch" => Ok(native()),
            "debootstrap" | "yum" | "dnf" | "zypper" | "arch" | "busybox" | "library" | "shub" | "docker-daemon" => {
                Err(ApptainerError::new(format!(
                    "Bootstrap: {kind} is not supported; use an image of the distribution instead (Bootstrap: docker)"
                )))
            }
            "" => Err(ApptainerError::new("the \"Bootstrap:\" line is empty")),
            _ => Err(ApptainerError::new(format!(
                "unknown Bootstrap: {kind}; expected docker, docker-archive, oci, oci-archive, oras, localimage or scratch"
            ))),
        }
    }

    /// Re-executes this binary with a command for the image of a stage.
    fn run_in(&self, image: &BuiltStage, action: &str, more: &[&str], words: &[String]) -> Result<()> {
        let temporary = image._directory.path().join("tmp");
        fs::create_dir_all(&temporary)?;
        let mut command = own_program()?;
        command
            .args([action, "--fakeroot", "--contain", "--cleanenv", "--no-mount", "home", "--cwd", "/", "--workdir"])
            .arg(&temporary)
            .args(more)
            .args(&self.flags)
            .arg(&image.root)
            .args(words);
        finished(&command, if action == "test" { "test" } else { "post" })
    }

    /// Runs a section on the host, as the caller.
    fn run_on_host(&self, name: &str, section: &DefinitionSection, root: &Path, beside: &Path) -> Result<()> {
        console::info(format!("Running %{name} on this machine"));
        let path = beside.join(name);
        fs::write(&path, &section.text)?;
        fs::set_permissions(&path, PermissionsExt::from_mode(0o755))?;
        let words = interpreter(section, &path);
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).env("APPTAINER_ROOTFS", root).env("SINGULARITY_ROOTFS", root);
        finished(&command, name)
    }

    /// Writes the sections that are part of the image.
    fn describe(&self, stage: &DefinitionStage, text: &str, image: &BuiltStage) -> Result<()> {
        let (root, own) = (&image.root, image.root.join(metadata::METADATA_DIR));
        if let Some(section) = stage.script("environment") {
            let path = own.join("env/90-environment.sh");
            let before = fs::read_to_string(&path).unwrap_or_else(|_| "#!/bin/sh\n".into());
            metadata::write_script(root, "env/90-environment.sh", &format!("{before}\n{}", section.text))?;
        }
        for name in ["runscript", "startscript", "test"] {
            if let Some(section) = stage.script(name) {
                metadata::write_script(root, name, &script_text(section))?;
            }
        }
        if let Some(section) = stage.script("help") {
            fs::write(own.join("runscript.help"), &section.text)?;
        }
        let mut labels = metadata::labels(&std::fs::read(own.join("labels.json")).unwrap_or_default());
        let written = root.join(BUILD_LABELS_FILE);
        if let Ok(text) = std::fs::read_to_string(&written) {
            labels.extend(definition::labels(&text));
            fs::remove_file(&written)?;
        }
        labels.extend(metadata::build_labels(&stage.header, &image.architecture));
        if stage.script("help").is_some() {
            for name in ["org.label-schema.usage", "org.label-schema.usage.apptainer.runscript.help"] {
                labels.insert(name.into(), format!("/{}/runscript.help", metadata::METADATA_DIR));
            }
        }
        for (name, value) in &stage.labels {
            if !self.force && labels.contains_key(name) {
                console::warning(format!("keeping the existing label {name}; replace it with --force"));
            } else {
                labels.insert(name.clone(), value.clone());
            }
        }
        metadata::write_labels(root, &labels)?;
        // Keep the definition of the base image.
        let definition = own.join("Singularity");
        if definition.exists() {
            let history = own.join("bootstrap_history");
            fs::create_dir_all(&history)?;
            let number = fs::read_dir(&history)?.count();
            fs::rename(&definition, history.join(format!("Apptainer{number}")))?;
        }
        Ok(fs::write(definition, text)?)
    }
}

/// Returns a section's text as an executable script.
fn script_text(section: &DefinitionSection) -> String {
    let text = section.text.trim_start();
    let (first, rest) = if text.starts_with("#!") {
        text.split_once('\n').unwrap_or((text, ""))
    } else {
        ("#!/bin/sh", section.text.as_str())
    };
    let first = format!("{} {}", first.trim_end(), section.options);
    format!("{}\n{rest}", first.trim_end())
}

/// Returns the command that runs a section's script: the shell, or the program given with `-c PROGRAM`.
fn interpreter(section: &DefinitionSection, path: &Path) -> Vec<String> {
    let path = path.display().to_string();
    let options: Vec<String> = section.options.split_whitespace().map(str::to_owned).collect();
    match &options[..] {
        [flag, program @ ..] if flag == "-c" && !program.is_empty() => [program, &[path]].concat(),
        options => [&["/bin/sh".to_owned(), "-ex".to_owned()], options, &[path]].concat(),
    }
}

/// Runs a section's command, and terminates any processes that it leaves behind.
fn finished(command: &Command, section: &str) -> Result<()> {
    let status = guard::run(command).doing(|| format!("cannot run %{section}"))?;
    if status.success() {
        Ok(())
    } else {
        Err(ApptainerError::new(format!("%{section} failed with exit code {}", code(status))))
    }
}
