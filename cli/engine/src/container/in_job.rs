//! Containers that an ordinary user runs in a job of a batch system, as in `srun hoist run IMAGE`.

use hoist_args::create::PullMode;
use hoist_cli_base::{
    Context,
    client::{Autostart, Client, incoming_body, path_segment},
    failure::Failure,
    spec::CallerEnvironment,
};
use hoist_docker::dto::{config::Config, host_config::DeviceRequest, image::ProgressMessage};

/// Prefixes of the variables that describe a job and its task.
const JOB_ENV_PREFIXES: [&str; 6] = ["SLURM_", "SLURMD_", "PBS_", "LSB_", "FLUX_JOB_", "FLUX_TASK_"];
/// Job variables that hold a credential or host paths.
const HOST_ONLY_VARIABLES: [&str; 4] = ["SLURM_JWT", "SLURM_CONF", "PBS_O_PATH", "PBS_NODEFILE"];
/// Variables with which a batch system tells a job which GPUs to use.
const GPU_ENV_VARIABLES: [&str; 5] =
    ["CUDA_VISIBLE_DEVICES", "ROCR_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES", "GPU_DEVICE_ORDINAL", "ZE_AFFINITY_MASK"];

/// Passes the job's variables and GPUs to a container, and copies the image to the job's daemon. Does nothing outside a
/// job.
///
/// # Errors
/// Returns an error if the container requests more GPUs than the job has.
pub async fn adapt(cx: &Context, config: &mut Config, pull: PullMode) -> Result<(), Failure> {
    let Some(own) = cx.client.autostart().filter(|own| own.belongs_to_job()) else { return Ok(()) };
    // Scripts for pyxis write `REGISTRY#IMAGE`.
    config.image = config.image.strip_prefix("docker://").unwrap_or(&config.image).replacen('#', "/", 1);
    let around = CallerEnvironment::from_process();
    let mut variables = around.all();
    variables.retain(|name, _| {
        JOB_ENV_PREFIXES.iter().any(|begin| name.starts_with(begin)) && !HOST_ONLY_VARIABLES.contains(&name.as_str())
    });
    let requests = config.host_config.iter_mut().flat_map(|host| host.device_requests.iter_mut().flatten());
    for request in requests {
        variables.extend(gpus(request, &around)?);
    }
    let env = &mut config.env;
    variables.retain(|name, _| !env.iter().any(|given| given.split('=').next() == Some(name)));
    env.extend(variables.iter().map(|(name, value)| format!("{name}={value}")));
    if pull != PullMode::Always
        && let Err(failure) = borrow(cx, own, &config.image).await
    {
        cx.printer.warn(format!("cannot copy {} from your images on this node: {}", config.image, failure.message));
    }
    Ok(())
}

/// Returns the variables that restrict a generic GPU request to the job's GPUs. Their indices refer to all GPUs of the
/// node, so the request is changed to include all GPUs.
fn gpus(request: &mut DeviceRequest, around: &CallerEnvironment) -> Result<Vec<(String, String)>, Failure> {
    let mut variables: Vec<_> =
        GPU_ENV_VARIABLES.iter().filter_map(|name| Some(((*name).to_owned(), around.var(name)?))).collect();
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
async fn borrow(cx: &Context, own: &dyn Autostart, image: &str) -> Result<(), Failure> {
    let mut copied = Ok(());
    // The other daemon may exit with its job at any moment.
    for _ in 0..3 {
        if has(&cx.client, image).await {
            return Ok(());
        }
        let Some((other, _turn)) = own.with_user_images() else { return Ok(()) };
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

    let mut lines =
        to.post("/images/load").flag("quiet", true).stream(incoming_body(archive), "application/x-tar").lines().await?;
    while let Some(message) = lines.next::<ProgressMessage>().await? {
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
        let job = CallerEnvironment::for_test(&[("CUDA_VISIBLE_DEVICES", "2,5")], "/");
        let asked = |count, ids: &[&str], around: &CallerEnvironment| {
            let device_ids = Some(ids.iter().map(|id| (*id).to_owned()).collect());
            let mut request = DeviceRequest { count, device_ids, ..DeviceRequest::default() };
            let variables = gpus(&mut request, around).map_err(|failure| failure.message)?;
            Ok::<_, String>((request.count, variables.into_iter().map(|(_, value)| value).collect::<String>()))
        };
        assert_eq!(asked(-1, &[], &job), Ok((-1, "2,5".into())));
        assert_eq!(asked(1, &[], &job), Ok((-1, "2".into())));
        assert!(asked(3, &[], &job).unwrap_err().contains("the job has only 2"));
        assert_eq!(asked(0, &["5"], &job), Ok((0, String::new())));
        assert_eq!(asked(1, &[], &CallerEnvironment::for_test(&[], "/")), Ok((1, String::new())));
    }
}
