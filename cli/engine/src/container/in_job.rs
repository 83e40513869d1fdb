//! Containers that an ordinary user runs in a job of a batch system, as in `srun hoist run IMAGE`.

use futures_util::TryStreamExt;
use hoist_args::create::PullWhen;
use hoist_cli_base::{
    Context,
    client::{Autostart, Client, Host, path_segment, reader_body},
    failure::Failure,
    spec::Surroundings,
};
use hoist_docker::dto::{config::Config, host_config::DeviceRequest, image::Progress};
use http_body_util::BodyExt;
use tokio_util::io::StreamReader;

/// Beginnings of the variables that describe a job and its task.
const OF_JOB: [&str; 6] = ["SLURM_", "SLURMD_", "PBS_", "LSB_", "FLUX_JOB_", "FLUX_TASK_"];
/// Such variables that hold a credential, or paths of the host.
const OF_HOST: [&str; 4] = ["SLURM_JWT", "SLURM_CONF", "PBS_O_PATH", "PBS_NODEFILE"];
/// Variables with which a batch system tells a job which GPUs to use.
const GPUS: [&str; 5] =
    ["CUDA_VISIBLE_DEVICES", "ROCR_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES", "GPU_DEVICE_ORDINAL", "ZE_AFFINITY_MASK"];

/// Gives a container the variables and GPUs of its job, and the job's daemon the image. Does nothing elsewhere.
///
/// # Errors
/// If the container asks for more GPUs than the job has.
pub async fn adapt(cx: &Context, config: &mut Config, pull: PullWhen) -> Result<(), Failure> {
    let Some(own) = cx.client.autostart().filter(|own| own.is_of_job()) else { return Ok(()) };
    // Scripts for pyxis write `REGISTRY#IMAGE`.
    config.image = config.image.strip_prefix("docker://").unwrap_or(&config.image).replacen('#', "/", 1);
    let around = Surroundings::real();
    let mut variables = around.all();
    variables.retain(|name, _| OF_JOB.iter().any(|begin| name.starts_with(begin)) && !OF_HOST.contains(&name.as_str()));
    let requests = config.host_config.iter_mut().flat_map(|host| host.device_requests.iter_mut().flatten());
    for request in requests {
        variables.extend(gpus(request, &around)?);
    }
    let env = &mut config.env;
    variables.retain(|name, _| !env.iter().any(|given| given.split('=').next() == Some(name)));
    env.extend(variables.iter().map(|(name, value)| format!("{name}={value}")));
    if pull != PullWhen::Always
        && let Err(failure) = borrow(cx, own, &config.image).await
    {
        cx.printer.warn(format!("cannot copy {} from your images on this node: {}", config.image, failure.message));
    }
    Ok(())
}

/// Returns the variables that limit a request for any GPUs to those of the job. Their numbers only hold among all GPUs
/// of the node, so the request becomes one for all.
fn gpus(request: &mut DeviceRequest, around: &Surroundings) -> Result<Vec<(String, String)>, Failure> {
    let mut variables: Vec<_> = GPUS.iter().filter_map(|name| Some(((*name).to_owned(), around.var(name)?))).collect();
    if variables.is_empty() || request.device_ids.as_ref().is_some_and(|ids| !ids.is_empty()) {
        return Ok(Vec::new());
    }
    if let Ok(count) = usize::try_from(request.count) {
        for (name, value) in &mut variables {
            let numbers: Vec<&str> = value.split(',').filter(|number| !number.is_empty()).collect();
            let first = numbers.get(..count).ok_or_else(|| {
                Failure::usage(format!("--gpus {count}: the job has only {} ({name}={value})", numbers.len()))
                    .hint("request more GPUs for the job, or use --gpus all")
            })?;
            *value = first.join(",");
        }
    }
    request.count = -1;
    variables.extend(around.var("CUDA_DEVICE_ORDER").map(|order| ("CUDA_DEVICE_ORDER".to_owned(), order)));
    Ok(variables)
}

async fn has(client: &Client, image: &str) -> bool {
    client.get(format!("/images/{}/json", path_segment(image))).done().await.is_ok()
}

/// Copies an image from the user's usual data root to a job's daemon that has a temporary one.
async fn borrow(cx: &Context, own: &Autostart, image: &str) -> Result<(), Failure> {
    let mut copied = Ok(());
    // The other daemon may end with its job at any moment.
    for _ in 0..3 {
        if has(&cx.client, image).await {
            return Ok(());
        }
        let Some((usual, _turn)) = own.with_usual_images() else { return Ok(()) };
        let other = Client::new(Host::of_run_root(&usual.run_root), Some(usual).filter(Autostart::is_of_job));
        if has(&cx.client, image).await {
            return Ok(());
        }
        copied = copy(&other, &cx.client, image).await;
        if copied.as_ref().err().is_none_or(Failure::is_not_found) {
            return Ok(());
        }
    }
    copied
}

async fn copy(from: &Client, to: &Client, image: &str) -> Result<(), Failure> {
    let archive = from.get("/images/get").query("names", image).send().await?.into_body();
    let archive = reader_body(StreamReader::new(archive.into_data_stream().map_err(std::io::Error::other)));
    let mut lines = to.post("/images/load").flag("quiet", true).stream(archive, "application/x-tar").lines().await?;
    while let Some(message) = lines.next::<Progress>().await? {
        if let Some(error) = message.error_detail.map(|detail| detail.message).or(message.error) {
            return Err(Failure::new(error));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_uses_the_gpus_of_its_job() {
        let job = Surroundings::of(&[("CUDA_VISIBLE_DEVICES", "2,5")], "/");
        let asked = |count, ids: &[&str], around: &Surroundings| {
            let device_ids = Some(ids.iter().map(|id| (*id).to_owned()).collect());
            let mut request = DeviceRequest { count, device_ids, ..DeviceRequest::default() };
            let variables = gpus(&mut request, around).map_err(|failure| failure.message)?;
            Ok::<_, String>((request.count, variables.into_iter().map(|(_, value)| value).collect::<String>()))
        };
        assert_eq!(asked(-1, &[], &job), Ok((-1, "2,5".into())));
        assert_eq!(asked(1, &[], &job), Ok((-1, "2".into())));
        assert!(asked(3, &[], &job).unwrap_err().contains("the job has only 2"));
        assert_eq!(asked(0, &["5"], &job), Ok((0, String::new())));
        assert_eq!(asked(1, &[], &Surroundings::of(&[], "/")), Ok((1, String::new())));
    }
}
