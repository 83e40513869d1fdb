//! `hoist swarm snapshot save` and `hoist swarm snapshot restore`

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, BufRead, IsTerminal},
    path::Path,
};

use hoist_args::swarm::{SnapshotRestoreArgs, SnapshotSaveArgs};
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::{file_body, path_segment},
    failure::Failure,
};
use hoist_docker::dto::image::ImageInspectResponse;
use hoist_docker::dto::{service::Service, swarm::SNAPSHOT_KEY_HEADER as KEY};
use hoist_link::UnlockKey;
use hoist_proto::{label, spec::Job};
use hoist_toolbox::AtomicWrite;

/// Writes the cluster's whole state to an encrypted file.
#[hoist_toolbox::boxed(local)]
pub async fn save(cx: &Context, args: SnapshotSaveArgs) -> CommandResult {
    let given = args.key_file.as_deref().map(read_key).transpose()?;
    let key = given.clone().unwrap_or_else(UnlockKey::random);
    let request = cx.client.post("/hoist/v1/swarm/snapshot").header(KEY, key.to_string());
    let sealed = request.bytes().await?;
    AtomicWrite::PRIVATE.write(&args.file, &sealed)?;
    if args.quiet {
        if given.is_none() {
            cx.printer.line(key.to_string())?;
        }
        return Ok(Exit::OK);
    }
    cx.printer.line(format!("Saved the swarm to {}.", args.file.display()))?;
    if given.is_none() {
        cx.printer.line(format!(
            "To restore it, run `hoist swarm snapshot restore {}` and provide the following key:\n\n    {key}\n\n\
             Please remember to store this key in a password manager, since the file cannot be restored without it.",
            args.file.display()
        ))?;
    }
    let images = images(cx).await?;
    let local: Vec<&str> =
        images.iter().filter(|(_, found)| **found == ImageOrigin::Built).map(|(name, _)| &**name).collect();
    if !local.is_empty() {
        cx.printer.warn(format!(
            "the file does not contain images, and these service images are not in a registry: {0}. Save them too: \
             hoist save -o images.tar {0}",
            local.join(" ")
        ));
    }
    Ok(Exit::OK)
}

/// The origin of a service's image on this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ImageOrigin {
    Missing,
    Pulled,
    /// The image was built or loaded on this machine, so it cannot be pulled again if it is lost.
    Built,
}

/// Returns the origin of each service's image.
async fn images(cx: &Context) -> Result<BTreeMap<String, ImageOrigin>, Failure> {
    let services: Vec<Service> = cx.client.get("/services").answer().await?;
    let mut images = BTreeMap::new();
    for service in services {
        let Some(name) = service.spec.task_template.container_spec.map(|container| container.image) else { continue };
        if images.contains_key(&name) {
            continue;
        }
        let image =
            cx.client.get(format!("/images/{}/json", path_segment(&name))).answer::<ImageInspectResponse>().await;
        let found = match image.map_err(Failure::from) {
            Ok(image) if !image.repo_digests.is_empty() => ImageOrigin::Pulled,
            Ok(_) => ImageOrigin::Built,
            Err(failure) if failure.is_not_found() => ImageOrigin::Missing,
            Err(failure) => return Err(failure),
        };
        images.insert(name, found);
    }
    Ok(images)
}

/// Restores the cluster from a file, with this machine as its only manager.
#[hoist_toolbox::boxed(local)]
pub async fn restore(cx: &Context, args: SnapshotRestoreArgs) -> CommandResult {
    let file = fs_err::tokio::File::open(&args.file).await?;
    let key = match args.key_file.as_deref() {
        Some(file) => read_key(file)?,
        None => {
            if io::stdin().is_terminal() {
                cx.printer.raw_err(b"Enter the snapshot's key: ")?;
            }
            let mut line = String::new();
            io::stdin().lock().read_line(&mut line)?;
            parse(&line, "standard input")?
        }
    };
    let node: String = cx
        .client
        .post("/hoist/v1/swarm/restore")
        .query("listen", &args.listen_addr)
        .query("advertise", args.advertise_addr.as_deref().unwrap_or_default())
        .query("data-path", args.data_path_addr.as_deref().unwrap_or_default())
        .header(KEY, key.to_string())
        .stream(file_body(file), "application/octet-stream")
        .read()
        .await?;
    cx.printer.line(format!(
        "Swarm restored: current node ({node}) is now its only manager.\n\n\
         Nodes that know this machine's address reconnect automatically, as workers. All others must leave the\n\
         swarm and join it again. Check 'hoist node ls', and remove lost nodes with 'hoist node rm'."
    ))?;
    tell_what_went_back(cx).await?;

    let images = images(cx).await?;
    let missing: Vec<&str> =
        images.iter().filter(|(_, found)| **found == ImageOrigin::Missing).map(|(name, _)| &**name).collect();
    if !missing.is_empty() {
        cx.printer.warn(format!(
            "this machine does not have these service images: {}. Load those that are not in a registry or on a \
            worker: hoist load -i images.tar",
            missing.join(" ")
        ));
    }
    Ok(Exit::OK)
}

/// The snapshot knows nothing of later releases and jobs, so the user has to compare.
async fn tell_what_went_back(cx: &Context) -> Result<(), Failure> {
    let services: Vec<Service> = cx.client.get("/services").answer().await?;
    cx.printer.line("\nServices run as they were in the snapshot. Deploy again what was changed or created since.")?;
    for service in services.into_iter().filter(|service| !service.spec.labels.contains_key(label::JOB)) {
        let image = service.spec.task_template.container_spec.map(|container| container.image).unwrap_or_default();
        cx.printer.line(format!("    {} ({image})", service.spec.name))?;
    }

    let jobs: Vec<Job> = cx.client.get("/hoist/v1/jobs").read().await?;
    let is_held = |job: &&Job| job.status.held && !job.status.state.is_final();
    let held: BTreeSet<u64> = jobs.iter().filter(is_held).map(|job| job.number).collect();
    if !held.is_empty() {
        let numbers: Vec<String> = held.iter().map(u64::to_string).collect();
        cx.printer.warn(format!(
            "waiting jobs are held, since they may have run after the snapshot. To run them: hoist job release {}",
            numbers.join(" ")
        ));
    }
    Ok(())
}

fn read_key(file: &Path) -> Result<UnlockKey, Failure> {
    parse(&fs_err::read_to_string(file)?, &file.display().to_string())
}

fn parse(text: &str, place: &str) -> Result<UnlockKey, Failure> {
    text.trim()
        .parse()
        .map_err(|_| Failure::new(format!("{place}: invalid snapshot key: expected a key that begins with SWMKEY-1-")))
}
