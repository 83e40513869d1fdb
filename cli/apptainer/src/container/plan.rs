//! Determines from flags, variables and the image what a container sees.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::Command;

use hoist_toolbox::SYSTEM_DIRS;

use super::account::CallerAccount;
use super::binds::{self, BindSpec};
use super::environment::EnvironmentRequest;
use super::gpu::{self, GpuDriverFiles};
use super::namespace::{self, UnsharedNamespaces};
use super::program::ContainerAction;
use super::root::{self, ContainerMountSource, PlannedMount, RootWriteMode};
use super::working_directory;
use crate::args::ContainerFlags;
use crate::console;
use crate::failure::{ApptainerError, ErrorContext, Result};

/// Further directories that are not mounted even if they are the working directory.
const UNMOUNTED_CWD_DIRS: [&str; 8] = ["/", "/home", "/media", "/mnt", "/opt", "/srv", "/usr/bin", "/var"];
/// The names that `--no-mount` accepts besides paths.
const DEFAULT_MOUNT_NAMES: [&str; 8] = ["proc", "sys", "dev", "home", "tmp", "cwd", "bind-paths", "hostfs"];

/// Settings for apt, while the caller appears as root.
pub(crate) const APT_CONFIG_PATH: &str = "/.singularity.d/apt.conf";

/// A container that is not started yet.
pub(crate) struct ContainerLaunchPlan {
    /// The directory that becomes the root.
    pub image: PathBuf,
    pub separate: UnsharedNamespaces,
    /// Whether the caller appears to be root.
    pub as_root: bool,
    pub home: PathBuf,
    /// Whether the program itself is the first process of a separate PID namespace.
    pub no_init: bool,
    surface: RootWriteMode,
    mounts: Vec<PlannedMount>,
    hostname: Option<String>,
    no_umask: bool,
    asked_directory: Option<PathBuf>,
    host_directory: PathBuf,
    variables: EnvironmentRequest,
    action: ContainerAction,
    arguments: Vec<OsString>,
}

/// Resolves a host path, following all symbolic links.
fn on_host(path: &Path) -> Result<PathBuf> {
    std::fs::canonicalize(path).doing(|| format!("cannot mount {}", path.display()))
}

fn mount(bind: &BindSpec) -> Result<PlannedMount> {
    let source = ContainerMountSource::Host(on_host(&bind.source)?);
    Ok(PlannedMount { source, target: bind.target.clone(), read_only: bind.read_only, optional: false })
}

impl ContainerLaunchPlan {
    /// Plans a container for `image`, which the caller knows as `name`. `flags` must be complete.
    pub fn new(
        image: PathBuf,
        name: &OsStr,
        flags: &ContainerFlags,
        action: ContainerAction,
        arguments: Vec<OsString>,
    ) -> Result<ContainerLaunchPlan> {
        check(flags)?;
        let account = CallerAccount::of_caller(super::inherited_root().is_some());
        let as_root = flags.fakeroot && account.user != 0;
        let (home_source, home) = home(flags, &account, as_root)?;
        let host_directory = working_directory();
        let binds: Vec<BindSpec> =
            flags.bind.iter().map(|text| binds::parse(text)).collect::<Result<Vec<_>>>()?.concat();
        let long: Vec<BindSpec> = flags.mount.iter().map(|text| binds::parse_mount(text)).collect::<Result<_>>()?;
        let asked: Vec<BindSpec> = binds.into_iter().chain(long).collect();

        let mut mounts = usual(flags, &account, &image, &home);
        let without = |name: &str| flags.no_mount.iter().any(|other| other == name);
        let mut home_in_bind = None;
        // Without the host's home directory, use an empty one, because many programs need it.
        if flags.home.is_some() || !without("home") {
            let is_shared = flags.home.is_some() || !(flags.contain || flags.no_home);
            let home_source = home_source.filter(|_| is_shared);
            home_source.iter().for_each(|home| mention_packages(home, &image));
            let source = match home_source {
                Some(path) => ContainerMountSource::Host(path),
                None if flags.contain && !flags.no_home && flags.workdir.is_some() => scratch(flags, "home")?,
                None => ContainerMountSource::Empty(0o700),
            };
            // With a work directory, the home may lie in its /tmp, where the mount point must then be created.
            let optional = flags.home.is_none() && !(flags.contain && flags.workdir.is_some());
            let mount = PlannedMount { source, target: home.clone(), read_only: false, optional };
            // A bind above the home directory would cover it. It replaces the default one, but not one from `--home`.
            match asked.iter().any(|bind| home.starts_with(&bind.target) && home != bind.target) {
                true => home_in_bind = flags.home.is_some().then_some(mount),
                false => mounts.push(mount),
            }
        }
        let apt = as_root && image.join("etc/apt").is_dir();
        if apt {
            let source = ContainerMountSource::Text(b"APT::Sandbox::User \"root\";\n".to_vec());
            mounts.push(PlannedMount { source, target: APT_CONFIG_PATH.into(), read_only: false, optional: false });
        }
        let mut driver = GpuDriverFiles::default();
        if flags.nv {
            driver.add_nvidia();
        }
        if flags.rocm {
            driver.add_rocm();
        }
        mounts.extend(driver.mounts());
        for bind in &asked {
            mounts.push(mount(bind)?);
        }
        mounts.extend(home_in_bind);
        for directory in &flags.scratch {
            let target = Path::new("/").join(directory);
            let relative = target.strip_prefix("/").unwrap_or(&target).to_string_lossy();
            // Earlier versions kept the files under this name.
            let flat = relative.replace('/', "_");
            let is_flat = flags.workdir.as_ref().is_some_and(|workdir| workdir.join(&flat).is_dir());
            let name = if is_flat && flat != "scratch" { flat } else { format!("scratch/{relative}") };
            mounts.push(PlannedMount { source: scratch(flags, &name)?, target, read_only: false, optional: false });
        }
        let is_shared = SYSTEM_DIRS.iter().chain(&UNMOUNTED_CWD_DIRS).any(|path| Path::new(path) == host_directory);
        // What the user has bound there takes precedence.
        let is_bound = mounts.iter().any(|mount| !mount.optional && host_directory.starts_with(&mount.target));
        if !flags.contain && !without("cwd") && !is_shared && !is_bound {
            mounts.extend(
                on_host(&host_directory)
                    .map(|path| PlannedMount::default_mount(ContainerMountSource::Host(path), &host_directory)),
            );
        }
        mounts.retain(|mount| !flags.no_mount.iter().any(|path| mount.target == Path::new(path)));

        let mut variables = EnvironmentRequest::new(flags)?;
        variables.home.clone_from(&home);
        // List only the targets, because a nested container reads the variable as its own binds.
        let bound: Vec<String> = asked.iter().map(|bind| bind.target.display().to_string()).collect();
        let full = std::path::absolute(name).unwrap_or_else(|_| name.into());
        let full = if full.exists() { full } else { name.into() };
        let base = full.file_name().unwrap_or(name).to_string_lossy().into_owned();
        let mut about = vec![
            ("CONTAINER", full.to_string_lossy().into_owned()),
            ("NAME", base),
            ("COMMAND", action.name().to_owned()),
            ("BIND", bound.join(",")),
            ("ENVIRONMENT", "/.singularity.d/env/91-environment.sh".to_owned()),
        ];
        // Scripts in images built by Apptainer check this variable.
        about.extend(flags.no_eval.then(|| ("NO_EVAL", "1".to_owned())));
        for (name, value) in &about {
            variables.describe(name, value);
        }
        // Apt cannot switch to another user in a namespace with a single ID.
        variables.about.extend(apt.then(|| ("APT_CONFIG".to_owned(), APT_CONFIG_PATH.to_owned())));
        let user = flags.userns || flags.no_privs;
        let separate = UnsharedNamespaces { user, pid: flags.pid, ipc: flags.ipc, net: flags.net, uts: flags.uts };
        Ok(ContainerLaunchPlan {
            surface: surface(flags, &image)?,
            image,
            separate,
            as_root,
            home,
            no_init: flags.no_init,
            mounts,
            hostname: flags.hostname.clone(),
            no_umask: flags.no_umask,
            asked_directory: flags.cwd.clone(),
            host_directory,
            variables,
            action,
            arguments,
        })
    }

    /// Sets a variable that describes the container, such as `INSTANCE`.
    pub fn describe(&mut self, name: &str, value: &str) {
        self.variables.describe(name, value);
    }

    /// Enters the container, and returns the program to start there, or `None` if the image has none for this action.
    pub fn enter(self) -> Result<Option<Command>> {
        root::enter(&self.image, &self.surface, &self.mounts)?;
        if let Some(name) = &self.hostname {
            namespace::set_hostname(name)?;
        }
        if self.no_umask {
            rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
        }
        let directory = (self.asked_directory.as_deref(), self.host_directory.as_path());
        super::program_in(self.variables, &self.action, self.arguments, directory, self.as_root)
    }
}

/// Returns an error for flags that cannot be combined.
fn check(flags: &ContainerFlags) -> Result<()> {
    let refuse = |why: &str| Err(ApptainerError::new(why).code(ApptainerError::USAGE));
    if flags.network.as_deref().is_some_and(|name| name != "none") || (flags.net && flags.network.is_none()) {
        return refuse("only --net --network none is supported; without --net, a container uses the host's network");
    }
    if flags.network.is_some() && !flags.net {
        return refuse("--network requires --net");
    }
    if flags.writable && (flags.writable_tmpfs || !flags.overlay.is_empty()) {
        return refuse("--writable cannot be used with --writable-tmpfs or --overlay");
    }
    for name in
        flags.no_mount.iter().filter(|name| !name.starts_with('/') && !DEFAULT_MOUNT_NAMES.contains(&name.as_str()))
    {
        console::warning(format!(
            "ignoring --no-mount {name}: expected a path, or one of {}",
            DEFAULT_MOUNT_NAMES.join(", ")
        ));
    }
    Ok(())
}

/// Returns the home directory on the host, if there is one, and in the container.
fn home(flags: &ContainerFlags, account: &CallerAccount, as_root: bool) -> Result<(Option<PathBuf>, PathBuf)> {
    if let Some(text) = &flags.home {
        let binds = binds::parse(text).doing(|| "--home".into())?;
        let [bind] = &binds[..] else {
            return Err(ApptainerError::new(format!("invalid --home {text:?}: expected SOURCE[:DESTINATION]"))
                .code(ApptainerError::USAGE));
        };
        return Ok((Some(on_host(&bind.source)?), bind.target.clone()));
    }
    let inside = if as_root { "/root".into() } else { account.home.clone() };
    let outside = std::fs::canonicalize(&account.home).ok().filter(|path| path.is_dir() && path != Path::new("/"));
    if outside.is_none() && !flags.contain && !flags.no_home {
        console::warning(format!("your home directory {} does not exist on this machine", account.home.display()));
    }
    // If the account has no home directory, do not mount one over the image's root.
    let is_usable = inside.is_absolute() && inside != Path::new("/") && inside != Path::new("/nonexistent");
    Ok((outside, if is_usable { inside } else { Path::new("/home").join(&account.name) }))
}

/// Warns once that Python prefers packages in the home directory to the image's, which often breaks programs.
fn mention_packages(home: &Path, image: &Path) {
    let entries = std::fs::read_dir(home.join(".local/lib")).into_iter().flatten().flatten();
    let mut versions = entries.map(|entry| entry.file_name()).filter(|name| {
        let has_packages = home.join(".local/lib").join(name).join("site-packages").is_dir();
        let of_image = ["usr/lib", "usr/local/lib", "opt/conda/lib"].map(|directory| image.join(directory).join(name));
        has_packages && name.to_string_lossy().starts_with("python") && of_image.iter().any(|path| path.is_dir())
    });
    let is_left_out =
        ["PYTHONNOUSERSITE", "APPTAINERENV_PYTHONNOUSERSITE"].iter().any(|name| std::env::var_os(name).is_some());
    if let Some(version) = versions.next()
        && !is_left_out
        && crate::image::cache::ImageCache::open().is_ok_and(|cache| cache.is_first("python-packages-mentioned"))
    {
        console::info(format!(
            "Python in this image also uses the packages in ~/.local/lib/{}, and prefers them to its own; to ignore \
            them, set APPTAINERENV_PYTHONNOUSERSITE=1 (this message is shown only once)",
            version.to_string_lossy()
        ));
    }
}

/// Returns the default mounts.
fn usual(flags: &ContainerFlags, account: &CallerAccount, image: &Path, home: &Path) -> Vec<PlannedMount> {
    let without = |name: &str| flags.no_mount.iter().any(|other| other == name);
    let mut mounts = Vec::new();
    let mut host = |path: &str| {
        mounts.extend(
            std::fs::canonicalize(path)
                .map(|source| PlannedMount::default_mount(ContainerMountSource::Host(source), path)),
        );
    };
    if !without("sys") {
        host("/sys");
    }
    if !without("proc") && !flags.pid {
        host("/proc");
    }
    if !without("dev") && !flags.contain {
        host("/dev");
    }
    if !without("tmp") && !flags.contain {
        host("/tmp");
        host("/var/tmp");
    }
    for path in ["/etc/hosts", "/etc/localtime"] {
        host(path);
    }
    if flags.dns.is_empty() {
        host("/etc/resolv.conf");
    }
    let text = |content, target: &str| PlannedMount::default_mount(ContainerMountSource::Text(content), target);
    if !flags.dns.is_empty() {
        let lines: String = flags.dns.iter().map(|address| format!("nameserver {address}\n")).collect();
        mounts.push(text(lines.into_bytes(), "/etc/resolv.conf"));
    }
    // With --fakeroot, the container's own accounts apply, and package managers may change them.
    if !flags.fakeroot {
        mounts.push(text(account.passwd(image, home), "/etc/passwd"));
        mounts.push(text(account.groups(image), "/etc/group"));
    }
    if !without("proc") && flags.pid {
        mounts.push(PlannedMount {
            optional: false,
            ..PlannedMount::default_mount(ContainerMountSource::Processes, "/proc")
        });
    }
    if flags.contain {
        if !without("dev") {
            mounts.push(PlannedMount::default_mount(
                ContainerMountSource::Devices(gpu::nodes(flags.nv, flags.rocm)),
                "/dev",
            ));
        }
        if !without("tmp") {
            for (target, name) in [("/tmp", "tmp"), ("/var/tmp", "var_tmp")] {
                let source = scratch(flags, name).unwrap_or(ContainerMountSource::Empty(0o1777));
                mounts.push(PlannedMount::default_mount(source, target));
            }
        }
    } else {
        if !without("bind-paths") {
            let site = binds::load_site_binds().into_iter().filter_map(|bind| mount(&bind).ok());
            mounts.extend(site.map(|mount| PlannedMount { optional: true, ..mount }));
        }
        // A batch job's temporary directory is often elsewhere, and programs expect it.
        let temporary = std::env::var_os("TMPDIR").map(PathBuf::from).filter(|path| path.is_absolute());
        let temporary = temporary.and_then(|path| Some((on_host(&path).ok()?, path)));
        mounts.extend(
            temporary.map(|(source, target)| PlannedMount::default_mount(ContainerMountSource::Host(source), target)),
        );
    }
    mounts
}

/// Returns a temporary directory: in memory, or below `--workdir`.
fn scratch(flags: &ContainerFlags, name: &str) -> Result<ContainerMountSource> {
    let Some(workdir) = &flags.workdir else { return Ok(ContainerMountSource::Empty(0o1777)) };
    let directory = on_host(workdir)?.join(name);
    fs_err::create_dir_all(&directory)?;
    Ok(ContainerMountSource::Host(directory))
}

fn surface(flags: &ContainerFlags, image: &Path) -> Result<RootWriteMode> {
    if flags.writable {
        let cache = crate::image::cache::ImageCache::open()?;
        if cache.contains(image) {
            return Err(ApptainerError::new(
                "--writable requires a sandbox directory (apptainer build --sandbox DIR IMAGE); use --writable-tmpfs \
                or --overlay DIR to leave the image unchanged",
            ));
        }
        return Ok(RootWriteMode::Writable);
    }
    let (mut upper, mut lower) = (None, Vec::new());
    for text in &flags.overlay {
        let (path, read_only) = text.strip_suffix(":ro").map_or((text.as_str(), false), |path| (path, true));
        let path = on_host(Path::new(path))?;
        if !path.is_dir() {
            return Err(ApptainerError::new(format!("--overlay {text}: only directories are supported, not images")));
        }
        if read_only {
            // If the directory was used as a writable overlay before, its files are in a subdirectory.
            let inner = path.join("upper");
            lower.push(if inner.is_dir() { inner } else { path });
        } else if upper.replace(path).is_some() {
            return Err(ApptainerError::new("only one --overlay can be writable; add :ro to the others")
                .code(ApptainerError::USAGE));
        }
    }
    if upper.is_none() && lower.is_empty() && !flags.writable_tmpfs {
        return Ok(RootWriteMode::ReadOnly);
    }
    Ok(RootWriteMode::Overlay { upper, lower })
}
