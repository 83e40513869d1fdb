//! `hoist create`, and the functions that it shares with `run`.

pub(super) mod api_socket;

use std::{
    io::Write,
    path::{Path, PathBuf},
};

use hoist_args::create::{CreateArgs, CreateFlags, PullMode};
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::DaemonHost,
    failure::Failure,
    progress::Mode,
    spec::{self, CallerEnvironment},
};
use hoist_docker::dto::config::Config;
use hoist_docker::dto::container::ContainerCreateResponse;
use hoist_proto::spec::KEEP_GROUPS;

use self::api_socket::Logins;
use crate::{
    container::{hints, in_job},
    image::{self, pull},
};

/// Returns the container that the flags describe, adapted to this daemon.
pub async fn request(cx: &Context, flags: &CreateFlags) -> Result<Config, Failure> {
    if flags.process.as_me && !matches!(cx.client.host(), DaemonHost::Unix(_)) {
        let host = cx.client.host();
        return Err(Failure::usage(format!(
            "--as-me requires a daemon on this machine, but {host} may be on another one"
        )));
    }
    let mut config = spec::container(&api_socket::expand_flag(flags), &CallerEnvironment::from_process())?;
    if flags.process.as_me && spec::as_me::is_own_daemon(cx.client.host()) {
        config.host_config.get_or_insert_default().group_add =
            Some([flags.process.group_add.as_slice(), &[KEEP_GROUPS.to_owned()]].concat());
    }
    in_job::adapt(cx, &mut config, flags.lifecycle.pull).await?;
    Ok(config)
}

/// Creates a container and prints its id.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: CreateArgs) -> CommandResult {
    let flags = &args.create;
    let mut config = request(cx, flags).await?;
    let logins = Logins::prepare(cx, flags, &mut config)?;

    let id = create(cx, flags, &config, logins).await?;
    cx.printer.line(id)?;
    Ok(Exit::OK)
}

/// Creates a container, after pulling its image if necessary. Returns its id.
pub(super) async fn create(
    cx: &Context,
    flags: &CreateFlags,
    config: &Config,
    logins: Option<Logins>,
) -> Result<String, Failure> {
    let mut cid_file = CidFile::claim(flags.lifecycle.cidfile.as_deref())?;
    let platform = flags.lifecycle.platform.as_deref();
    let mode = if flags.lifecycle.quiet { Mode::Quiet } else { Mode::Auto };
    if flags.lifecycle.pull == PullMode::Always {
        pull::fetch(cx, &config.image, platform, mode).await?;
    }
    let create = async || {
        let request = cx
            .client
            .post("/containers/create")
            .query_opt("name", flags.lifecycle.name.as_deref())
            .query_opt("platform", platform)
            .json(config)?;
        request.answer::<ContainerCreateResponse>().await.map_err(Failure::from)
    };
    let mut created = create().await;
    // A 404 may also be about a network or volume.
    if created.as_ref().is_err_and(Failure::is_not_found)
        && flags.lifecycle.pull == PullMode::Missing
        && image::is_missing(cx, &config.image, platform).await
    {
        cx.printer.say(format!("image {} not found locally; pulling it", config.image));
        if let Err(failure) = pull::fetch(cx, &config.image, platform, mode).await {
            return Err(hints::images(cx, failure, &config.image).await);
        }
        created = create().await;
    }
    let created = match created {
        Ok(created) => created,
        Err(failure) => return Err(hints::images(cx, failure, &config.image).await),
    };
    for warning in &created.warnings {
        cx.printer.warn(warning);
    }
    if let Some(logins) = logins {
        logins.copy_into(cx, &created.id).await?;
    }
    cid_file.write(&created.id)?;
    Ok(created.id)
}

/// The file for `--cidfile`. It is created first, so that an existing file prevents everything else, and removed if
/// there is no ID to write.
#[derive(Debug, Default)]
pub struct CidFile(Option<(PathBuf, fs_err::File)>);

impl CidFile {
    pub fn claim(path: Option<&Path>) -> Result<Self, Failure> {
        let Some(path) = path else { return Ok(Self(None)) };
        match fs_err::OpenOptions::new().write(true).create_new(true).open(path) {
            Ok(file) => Ok(Self(Some((path.to_owned(), file)))),
            Err(err) if err.kind() == std::io::ErrorKind::AlreadyExists => Err(Failure::usage(format!(
                "--cidfile: {} already exists; another container may be using it",
                path.display()
            ))),
            Err(err) => Err(Failure::usage(format!("--cidfile: {err}"))),
        }
    }

    pub fn write(&mut self, id: &str) -> Result<(), Failure> {
        if let Some((_, mut file)) = self.0.take() {
            file.write_all(id.as_bytes())?;
        }
        Ok(())
    }
}

impl Drop for CidFile {
    fn drop(&mut self) {
        if let Some((path, _)) = self.0.take() {
            let _ = fs_err::remove_file(path);
        }
    }
}
