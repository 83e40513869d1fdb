//! `hoist cp`

use std::path::PathBuf;

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use hoist_args::container::CpArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::{ClientError, reader_body},
    failure::Failure,
};
use hoist_docker::dto::container::PathStat;
use hoist_toolbox::json;
use http_body_util::BodyExt;
use tokio::sync::mpsc;

use hoist_proto::unit;

use crate::container::{
    archive::{self, PackSource, TopEntry},
    export, hints, path,
};

/// The source or the destination of a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
enum CopyEndpoint {
    Container {
        name: String,
        path: String,
    },
    Here(PathBuf),
    /// `-`: a tar archive on standard input or output.
    Stream,
}

/// Parses `CONTAINER:PATH`, a local path, or `-`. A colon after a slash or a dot belongs to a local path.
fn end(text: &str) -> CopyEndpoint {
    if text == "-" {
        return CopyEndpoint::Stream;
    }
    match text.split_once(':') {
        Some((name, path)) if !name.is_empty() && !name.starts_with(['.', '/']) => {
            CopyEndpoint::Container { name: name.to_owned(), path: path.to_owned() }
        }
        _ => CopyEndpoint::Here(text.into()),
    }
}

/// Returns whether the Go file mode marks the path as a directory.
fn is_dir(stat: &PathStat) -> bool {
    stat.mode & (1 << 31) != 0
}

/// Returns whether the Go file mode marks the path as a symbolic link.
fn is_link(stat: &PathStat) -> bool {
    stat.mode & (1 << 27) != 0
}

/// Copies files out of a container or into one.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: CpArgs) -> CommandResult {
    match (end(&args.source), end(&args.destination)) {
        (CopyEndpoint::Container { .. }, CopyEndpoint::Container { .. }) => {
            Err(Failure::new("copying from one container to another is not supported")
                .hint("copy to a local file first"))
        }
        (CopyEndpoint::Container { name, path }, to) => out_of(cx, &args, &name, &path, to).await,
        (from, CopyEndpoint::Container { name, path }) => into(cx, &args, from, &name, &path).await,
        _ => Err(Failure::new("either the source or the destination must be in a container")
            .hint("write it as CONTAINER:PATH")),
    }
}

async fn out_of(cx: &Context, args: &CpArgs, name: &str, from: &str, to: CopyEndpoint) -> CommandResult {
    if from.is_empty() {
        return Err(Failure::new("the path in the container is missing"));
    }
    let mut top_entry = if archive::selects_contents(from) { TopEntry::OnlyContents } else { TopEntry::Kept };
    let mut from = from.to_owned();
    if args.follow_link {
        let (stat, _) = stat(cx, name, &from).await?;
        if let Some(stat) = stat.filter(is_link) {
            // The copy has the link's name.
            top_entry = TopEntry::Renamed(from.into());
            from = stat.link_target;
        }
    }
    let request = cx.client.get(path(name, "archive")).query("path", &from);
    let response = match request.send().await {
        Ok(response) => response,
        Err(err) => return Err(hints::containers(cx, err.into(), name).await),
    };
    let to = match to {
        CopyEndpoint::Here(to) => to,
        _ => {
            export::check(cx, None)?;
            return export::write(cx, response, None).await;
        }
    };
    let (sender, receiver) = mpsc::channel::<Result<Bytes, std::io::Error>>(8);
    let owners = args.archive;
    let unpacking = tokio::task::spawn_blocking({
        let to = to.clone();
        move || archive::unpack(archive::ChannelReader::new(receiver), &to, &top_entry, owners)
    });
    let mut body = response.into_body();
    while let Some(frame) = body.frame().await {
        let data = match frame {
            Ok(frame) => frame.into_data().map_err(|_| std::io::Error::other("trailers")),
            Err(err) => Err(std::io::Error::other(ClientError::Broken(err))),
        };
        if sender.send(data).await.is_err() {
            break;
        }
    }
    drop(sender);
    let bytes = unpacking.await.map_err(|_| Failure::new("unpacking the archive failed unexpectedly"))??;
    say(cx, args, bytes, &to.display().to_string());
    Ok(Exit::OK)
}

async fn into(cx: &Context, args: &CpArgs, from: CopyEndpoint, name: &str, to: &str) -> CommandResult {
    if to.is_empty() {
        return Err(Failure::new("the path in the container is missing"));
    }
    let (mut found, container) = stat(cx, name, to).await?;
    let mut to = to.to_owned();
    // If the destination is a link, copy to its target.
    if let Some(stat) = found.clone().filter(is_link) {
        to = stat.link_target;
        found = self::stat(cx, name, &to).await?.0;
    }
    let into_dir = found.as_ref().is_some_and(is_dir);
    // In a rootless daemon's containers the user is root, and this machine's ids mean other users, or none.
    let keeps_owners = args.archive || from == CopyEndpoint::Stream || !is_rootless(cx).await;
    let put = |directory: &str| {
        cx.client
            .put(path(&container, "archive"))
            .query("path", directory)
            .query("noOverwriteDirNonDir", "true")
            .query("owner", if keeps_owners { "archive" } else { "root" })
            // For daemons that do not know `owner`.
            .flag("copyUIDGID", args.archive)
    };
    let from = match from {
        CopyEndpoint::Here(from) => from,
        _ => {
            if !into_dir {
                return Err(Failure::new(format!("{name}:{to} must be a directory to extract an archive there")));
            }
            put(&to).stream(reader_body(tokio::io::stdin()), "application/x-tar").done().await?;
            return Ok(Exit::OK);
        }
    };
    let plan = archive::plan(&from, args.follow_link, &to, into_dir, found.is_some())?;
    let (reader, packing) = archive::pack(PackSource { archive_ids: keeps_owners, ..plan.packed });
    let sent = put(&plan.directory).stream(reader_body(reader), "application/x-tar").done().await;
    let packed = packing.await.map_err(|_| Failure::new("packing the files failed unexpectedly"))?;
    // The reason why packing stopped is more helpful than the lost connection.
    let packed = match (packed, sent) {
        (Err(err), _) if err.kind() != std::io::ErrorKind::BrokenPipe => return Err(err.into()),
        (_, Err(err)) => return Err(err.into()),
        (packed, Ok(())) => packed?,
    };
    for path in &packed.left_out {
        cx.printer.warn(format!("skipped {}: sockets cannot be copied", path.display()));
    }
    say(cx, args, packed.bytes, &format!("{name}:{to}"));
    Ok(Exit::OK)
}

async fn is_rootless(cx: &Context) -> bool {
    cx.client.info().await.is_ok_and(|info| info.security_options.iter().any(|option| option == "name=rootless"))
}

/// Returns the metadata of a path if it exists, and the container's name as the daemon knows it.
async fn stat(cx: &Context, name: &str, at: &str) -> Result<(Option<PathStat>, String), Failure> {
    let response = match cx.client.head(path(name, "archive")).query("path", at).send().await {
        Ok(response) => response,
        Err(err) if err.status() == Some(404) => {
            // Either the path or the container does not exist; only the latter is an error here.
            return match cx.client.get(path(name, "json")).done().await {
                Ok(()) => Ok((None, name.to_owned())),
                Err(err) => Err(hints::containers(cx, err.into(), name).await),
            };
        }
        Err(err) => return Err(err.into()),
    };
    let stat = response
        .headers()
        .get("x-docker-container-path-stat")
        .and_then(|value| STANDARD.decode(value.as_bytes()).ok())
        .and_then(|json| json::from_slice(&json).ok());
    Ok((stat, name.to_owned()))
}

fn say(cx: &Context, args: &CpArgs, bytes: u64, to: &str) {
    if !args.quiet && cx.printer.err_is_terminal() {
        cx.printer.say(format!("Successfully copied {} to {to}", unit::format_bytes_short(bytes)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_arguments_parse_as_local_container_or_stream() {
        assert_eq!(end("web:/etc"), CopyEndpoint::Container { name: "web".into(), path: "/etc".into() });
        assert_eq!(end("./web:/etc"), CopyEndpoint::Here("./web:/etc".into()));
        assert_eq!(end("/a:b"), CopyEndpoint::Here("/a:b".into()));
        assert_eq!(end("file"), CopyEndpoint::Here("file".into()));
        assert_eq!(end("-"), CopyEndpoint::Stream);
    }
}
