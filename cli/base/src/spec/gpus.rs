//! Parses `--gpus`, which is a row of comma-separated values as in Docker.

use hoist_docker::dto::host_config::DeviceRequest;
use hoist_toolbox::split_quoted_list;

use super::SpecError;

/// Parses `all`, a number, or `device=ID,driver=NAME,capabilities=…,options=…`. A quoted field can contain commas.
pub fn gpus(text: &str) -> Result<DeviceRequest, SpecError> {
    let fail = |reason: String| SpecError::value("gpus", text, reason);
    let mut request = DeviceRequest::default();
    let mut capabilities = vec!["gpu".to_owned()];
    let count = |value: &str| match value {
        "all" => Ok(-1),
        number => number.parse::<i64>().map_err(|_| fail(format!("{number:?} is not a valid number of GPUs"))),
    };
    let (mut counted, mut seen) = (false, Vec::new());
    for field in split_quoted_list(text).ok_or_else(|| fail("unterminated quote".to_owned()))? {
        let Some((key, value)) = field.split_once('=') else {
            // A field without a key is the number of GPUs.
            request.count = count(&field)?;
            counted = true;
            continue;
        };
        if seen.contains(&key.to_owned()) {
            return Err(fail(format!("{key} is given twice; put quotes around a field whose value contains commas")));
        }
        seen.push(key.to_owned());
        match key {
            "count" => {
                request.count = count(value)?;
                counted = true;
            }
            "device" => request.device_ids = Some(list(value)),
            "driver" => request.driver = value.to_owned(),
            "capabilities" => capabilities.extend(list(value).into_iter().filter(|one| one != "gpu")),
            "options" => {
                for option in list(value) {
                    let (key, value) = option.split_once('=').unwrap_or((&option, ""));
                    request.options.insert(key.to_owned(), value.to_owned());
                }
            }
            other => {
                return Err(fail(format!(
                    "unknown field {other:?}: expected count, device, driver, capabilities or options; to select a \
                    model or similar, use \"options=model=h100\", including the quotes"
                )));
            }
        }
    }
    // As in Docker, options without a count request one device.
    if !counted && request.device_ids.is_none() {
        request.count = 1;
    }
    request.capabilities = Some(vec![capabilities]);
    Ok(request)
}

fn list(text: &str) -> Vec<String> {
    text.split(',').filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gpus_flag_is_parsed_in_every_form() {
        let of = |text: &str| gpus(text).unwrap();
        assert_eq!(of("all").count, -1);
        assert_eq!(of("2").count, 2);
        assert_eq!(of("\"device=0,2\"").device_ids.unwrap(), ["0", "2"]);
        let rich = of("driver=nvidia,\"capabilities=compute,utility\",\"options=share=0.5,mps=true\"");
        assert_eq!((rich.driver.as_str(), rich.count), ("nvidia", 1));
        assert_eq!(rich.capabilities.unwrap(), [["gpu", "compute", "utility"]]);
        assert_eq!(rich.options["share"], "0.5");
        assert_eq!(rich.options["mps"], "true");
        for bad in ["many", "device=0,device=1", "x=1", "\"device=0", "count=x"] {
            assert!(gpus(bad).is_err(), "{bad}");
        }
    }
}
