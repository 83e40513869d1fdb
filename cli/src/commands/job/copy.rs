//! `hoist job cp`, and `--fetch` of `hoist job run`.

use std::{
    io,
    path::{Component, Path, PathBuf},
};

use hoist_cli_engine::container::archive::{ChannelReader, selects_contents};
use hoist_toolbox::blocking;
use http_body_util::BodyExt;
use tokio::sync::mpsc;

use super::{
    follow, jobs_named,
    results::{self, Unpacked},
    signals::{CaughtSignal, JobSignals},
    transfer::{TransferMeter, describe_files},
};
use crate::{CommandResult, Context, Exit, args::job::JobCpArgs, failure::Failure};

/// How many pieces of the response may wait for the disk.
const QUEUED_CHUNKS: usize = 8;

/// `hoist job cp`
pub async fn run(cx: &Context, args: JobCpArgs) -> CommandResult {
    let source = args.source.split_once(':').filter(|(job, path)| !job.is_empty() && !path.is_empty());
    let Some((job, path)) = source else {
        return Err(Failure::usage(format!("invalid source {:?}: expected JOB:PATH, such as 12:out", args.source))
            .hint("files get into a job with --send, or through a mount"));
    };

    let to = destination(path, &args.destination)?;
    let container = find_container(cx, job, args.rank).await?;
    let copied = download(cx, &container, path, &to).await.map_err(|failure| in_context(failure, job, path))?;

    if args.format.is_some() {
        let report = serde_json::json!({ "path": to.to_string_lossy(), "files": copied.files, "size": copied.size });
        cx.printer.line(report.to_string())?;
    } else {
        cx.printer.say(format!("copied {} to {}", describe_files(copied.files, copied.size), to.display()));
    }
    Ok(Exit::OK)
}

/// Returns the name that the copy gets, by the rules of `cp`. Only a link that the user has named is followed.
fn destination(source: &str, named: &Path) -> Result<PathBuf, Failure> {
    if named == Path::new("-") {
        return Err(Failure::usage("job cp cannot write to standard output").hint("name a file, or use hoist job exec"));
    }
    let is_directory_form = named.as_os_str().as_encoded_bytes().ends_with(b"/");
    if is_directory_form && !named.exists() {
        fs_err::create_dir(named)?;
    }

    let is_link = named.components().as_path().is_symlink();
    let named = if is_link { fs_err::canonicalize(named)? } else { named.components().collect() };
    if named.metadata().is_ok_and(|meta| !meta.is_dir() && !meta.is_file()) {
        return Err(Failure::usage(format!("{} is neither a directory nor a regular file", named.display())));
    }

    match Path::new(source).file_name().filter(|_| named.is_dir() && !selects_contents(source)) {
        Some(name) => Ok(named.join(name)),
        None => Ok(named),
    }
}

/// A value of `--fetch`: a path below the job's working directory, and below this process's.
#[derive(Debug)]
pub struct FetchPath(PathBuf);

impl FetchPath {
    /// Checks a path before the job is submitted, so that the user does not learn of a mistake hours later.
    pub fn parse(typed: &Path) -> Result<Self, Failure> {
        let path: PathBuf = typed.components().filter(|part| *part != Component::CurDir).collect();
        let is_below = path.components().all(|part| matches!(part, Component::Normal(_)));

        if path.as_os_str().is_empty() || !is_below || path.to_str().is_none() {
            return Err(Failure::usage(format!(
                "invalid --fetch {typed:?}: expected a path below the working directory, such as out"
            ))
            .hint("hoist job cp JOB:PATH DESTINATION copies any path"));
        }

        let path = Self(path);
        path.refuse_links().map_err(|failure| failure.code(Failure::USAGE))?;
        Ok(path)
    }

    /// The results of an earlier job may have brought a link.
    fn refuse_links(&self) -> Result<(), Failure> {
        match self.0.ancestors().find(|path| path.is_symlink()) {
            Some(link) => {
                Err(Failure::new(format!("--fetch does not write through the symbolic link {}", link.display()))
                    .hint("remove the link, or name the destination yourself with hoist job cp"))
            }
            None => Ok(()),
        }
    }

    async fn fetch(&self, cx: &Context, job: &str) -> Result<(), Failure> {
        let container = find_container(cx, job, 0).await?;
        self.refuse_links()?;
        if let Some(parent) = self.0.parent() {
            fs_err::create_dir_all(parent)?;
        }

        let path = self.0.to_string_lossy();
        let copied = download(cx, &container, &path, &self.0).await?;
        cx.printer.say(format!("fetched {path}: {}", describe_files(copied.files, copied.size)));
        Ok(())
    }
}

/// Copies the paths out of a job that has ended with `exit`. Returns that, unless only the copying has failed.
pub async fn fetch_all(cx: &Context, job: &str, paths: &[FetchPath], exit: Exit) -> CommandResult {
    if paths.is_empty() {
        return Ok(exit);
    }

    let fetching = async {
        let mut exit = exit;
        for path in paths {
            if let Err(failure) = path.fetch(cx, job).await {
                cx.printer.failure(&in_context(failure, job, &path.0.to_string_lossy()));
                exit = Exit(exit.0.max(1));
            }
        }
        exit
    };

    // The command has caught these signals for its job, so they would not end it any longer.
    let mut signals = JobSignals::catch()?;
    let interruption = async {
        loop {
            if let CaughtSignal::End { code } = signals.next().await {
                break code;
            }
        }
    };

    tokio::select! {
        exit = fetching => Ok(exit),
        code = interruption => {
            Err(Failure::new("the results are incomplete").hint(format!("copy them with hoist job cp {job}:PATH .")).code(code))
        }
    }
}

fn in_context(failure: Failure, job: &str, path: &str) -> Failure {
    Failure { message: format!("cannot copy {path} from job {job}: {}", failure.message), ..failure }
}

/// Returns the container of a task in the job's last attempt.
async fn find_container(cx: &Context, name: &str, rank: u32) -> Result<String, Failure> {
    let jobs = jobs_named(cx, name).await?;
    if let [first, _, ..] = jobs.as_slice() {
        return Err(Failure::usage(format!("job {name} is an array; name one of its jobs, such as {}", first.label())));
    }
    if let Some(job) = jobs.first().filter(|job| rank >= job.spec.tasks) {
        return Err(Failure::usage(format!(
            "invalid --rank {rank}: the last task of job {name} is {}",
            job.spec.tasks.saturating_sub(1)
        )));
    }

    let tasks = follow::tasks(cx, name).await?;
    follow::container_of(&tasks, rank, name)
        .map_err(|_| Failure::new(format!("task {rank} of job {name} has not started, so it has no files")))
}

async fn download(cx: &Context, container: &str, path: &str, to: &Path) -> Result<Unpacked, Failure> {
    let request = cx.client.get(format!("/hoist/v1/containers/{container}/results")).query("path", path);
    let response = request.send().await.map_err(|error| match Failure::from(error) {
        failure if failure.is_not_found() => failure
            .hint("only the user that a job runs as, and root, can copy its files; its node needs Hoist 0.13 or later"),
        failure => failure,
    })?;

    let meter = TransferMeter::new(cx.printer, format!("copying {path}"));
    let (sender, receiver) = mpsc::channel(QUEUED_CHUNKS);
    let mut body = response.into_body();
    let receiving = async {
        let sender = sender;
        while let Some(frame) = body.frame().await {
            let chunk = frame.map(|frame| frame.into_data().unwrap_or_default()).map_err(io::Error::other);
            meter.add(chunk.as_ref().map_or(0, |chunk| chunk.len()));
            if sender.send(chunk).await.is_err() {
                break;
            }
        }
    };

    let to = to.to_owned();
    let unpacking = blocking(move || results::unpack(ChannelReader::new(receiver), &to));
    let ((), unpacked) = meter.show_during(async { tokio::join!(receiving, unpacking) }).await;
    unpacked.map_err(|error| Failure::from_error(&error))
}
