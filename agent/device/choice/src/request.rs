//! Parses requests for devices.

use std::collections::BTreeMap;

use hoist_proto::spec::DeviceRequest;
use hoist_proto::unit::parse_bytes;

use crate::{ChoiceError, Result};

/// A parsed request.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ParsedDeviceRequest {
    /// `nvidia`, `amd`, `intel`, `cdi`, a kind or its vendor; any driver when empty.
    pub driver: String,
    pub which: DeviceSelector,
    /// Alternative lists of capabilities. A device needs all capabilities of one list.
    pub capabilities: Vec<Vec<String>>,
    pub share: Option<DeviceShare>,
    /// Whether the devices must be exclusive even where plain requests share them.
    pub exclusive: bool,
    pub needs: DeviceRequirements,
}

/// The number of devices, or their names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeviceSelector {
    All,
    Count(u32),
    Names(Vec<String>),
}

impl Default for DeviceSelector {
    fn default() -> Self {
        Self::Count(1)
    }
}

/// A part of a device.
#[derive(Debug, Clone, PartialEq)]
pub struct DeviceShare {
    /// The fraction of the device, strictly between 0 and 1.
    pub fraction: f64,
    /// Whether NVIDIA's multi-process service (MPS) keeps the parts apart.
    pub mps: bool,
    /// Bytes of the device's memory; MPS enforces this limit.
    pub memory: Option<u64>,
}

/// The properties that a device must have.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct DeviceRequirements {
    /// Complete words of the model's name, in lower case.
    pub model: Option<String>,
    /// Minimum memory in bytes.
    pub memory: Option<u64>,
    /// Minimum compute capability.
    pub compute: Option<Vec<u32>>,
    /// Minimum version of the driver.
    pub driver_version: Option<Vec<u32>>,
    pub mig_profile: Option<String>,
}

const SUPPORTED_OPTIONS: &str = "share, mps, share-memory, model, memory, compute, driver-version and mig-profile";

impl ParsedDeviceRequest {
    /// Parses and checks a request.
    ///
    /// # Errors
    /// [`ChoiceError::Request`] for invalid requests and unknown options.
    pub fn of(given: &DeviceRequest) -> Result<Self> {
        let refuse = |why: String| Err(ChoiceError::Request(why));
        let which = match (given.count.unwrap_or(0), &given.device_ids[..]) {
            (0, []) => return refuse("the request must set either Count or DeviceIDs".into()),
            (0, names) => DeviceSelector::Names(names.to_vec()),
            (_, [_, ..]) => return refuse("cannot set both Count and DeviceIDs on device request".into()),
            (-1, []) => DeviceSelector::All,
            (count, []) => match u32::try_from(count) {
                Ok(count) => DeviceSelector::Count(count),
                Err(_) => return refuse(format!("{count} is not a valid number of devices: use -1 for all")),
            },
        };
        let (share, needs) = options(&given.options)?;
        let exclusive = given.options.get("share").is_some_and(|share| share == "exclusive");
        let driver = given.driver.clone().unwrap_or_default();
        let names_kind =
            matches!(&which, DeviceSelector::Names(names) if names.iter().all(|name| crate::is_qualified(name)));
        if driver == "cdi" && !names_kind {
            return refuse("the cdi driver requires fully qualified device names: vendor.com/class=name".into());
        }
        if driver.is_empty() && given.capabilities.is_empty() && !names_kind {
            return refuse("the request must name a driver or a capability".into());
        }
        Ok(Self { driver, which, capabilities: given.capabilities.clone(), share, exclusive, needs })
    }
}

fn options(given: &BTreeMap<String, String>) -> Result<(Option<DeviceShare>, DeviceRequirements)> {
    let bad = |key: &str, value: &str, why: &str| ChoiceError::Request(format!("option {key}={value}: {why}"));
    let mut needs = DeviceRequirements::default();
    let (mut fraction, mut mps, mut memory) = (None, false, None);
    for (key, value) in given {
        let bytes = || parse_bytes(value).map_err(|error| bad(key, value, &error.to_string()));
        let version = || self::version(value).ok_or_else(|| bad(key, value, "expected a version such as 8.0"));
        match key.as_str() {
            "share" if value == "exclusive" => {}
            "share" => {
                let number = value.parse::<f64>().ok().filter(|number| *number > 0.0 && *number < 1.0);
                fraction =
                    Some(number.ok_or_else(|| bad(key, value, "expected a number between 0 and 1, or exclusive"))?);
            }
            "mps" => mps = value.parse().map_err(|_| bad(key, value, "expected true or false"))?,
            "share-memory" => memory = Some(bytes()?),
            "model" => needs.model = Some(value.to_lowercase()),
            "memory" => needs.memory = Some(size(value).map_err(|why| bad(key, value, &why))?),
            "compute" => needs.compute = Some(version()?),
            "driver-version" => needs.driver_version = Some(version()?),
            "mig-profile" => needs.mig_profile = Some(value.clone()),
            _ => {
                return Err(ChoiceError::Request(format!("option {key} is not supported: use {SUPPORTED_OPTIONS}")));
            }
        }
    }
    let share = match fraction {
        Some(fraction) => Some(DeviceShare { fraction, mps, memory }),
        None if mps || memory.is_some() => {
            return Err(ChoiceError::Request("mps and share-memory also need the option share".into()));
        }
        None => None,
    };
    if let Some(DeviceShare { mps: false, memory: Some(_), .. }) = share {
        return Err(ChoiceError::Request(
            "share-memory also needs mps=true: without it, the limit cannot be enforced".into(),
        ));
    }
    Ok((share, needs))
}

/// Parses a size in the units that device makers use: `80g` is 80 billion bytes, as an "80 GB" card has less than 80
/// GiB. Units with an `i`, such as `gib`, are powers of 1024.
fn size(text: &str) -> Result<u64, String> {
    let lower = text.trim().to_lowercase();
    let end = lower.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(lower.len());
    let (number, unit) = lower.split_at(end);
    let factor: u64 = match unit.trim() {
        "" | "b" => 1,
        "k" | "kb" => 1000,
        "m" | "mb" => 1_000_000,
        "g" | "gb" => 1_000_000_000,
        "t" | "tb" => 1_000_000_000_000,
        "ki" | "kib" => 1 << 10,
        "mi" | "mib" => 1 << 20,
        "gi" | "gib" => 1 << 30,
        "ti" | "tib" => 1 << 40,
        _ => return Err("expected a size such as 40g".into()),
    };
    // Values that are too large become the greatest number, which no device has.
    number
        .parse::<f64>()
        .map(|number| (number * factor as f64) as u64)
        .map_err(|_| "expected a size such as 40g".into())
}

/// Returns whether a model's name contains these words: `a10` does not match `A100`, but `rtx4090` matches `RTX 4090`.
pub(crate) fn is_model(name: &str, asked: &str) -> bool {
    let name = name.to_lowercase();
    let words: Vec<&str> = name.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()).collect();
    let asked: String = asked.to_lowercase().chars().filter(|c| c.is_alphanumeric()).collect();
    let matches_from = |first: usize| {
        let mut rest = asked.as_str();
        for word in &words[first..] {
            match rest.strip_prefix(word) {
                Some(left) if !rest.is_empty() => rest = left,
                _ => break,
            }
        }
        rest.is_empty()
    };
    asked.is_empty() || (0..words.len()).any(matches_from)
}

/// Splits a version at its dots into numbers that can be compared.
pub(crate) fn version(text: &str) -> Option<Vec<u32>> {
    text.split('.').map(|part| part.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_sizes_use_the_vendors_decimal_units() {
        // The card, its memory in MiB as the driver reports it, and the size that users request.
        for (card, mebibytes, asked) in
            [("H100", 81_559_u64, "80g"), ("H200", 143_771, "141GB"), ("L40S", 46_068, "48g"), ("T4", 15_360, "16g")]
        {
            assert!(mebibytes << 20 >= size(asked).unwrap(), "{card}");
        }
        assert_eq!(size("1.5gib"), Ok(3 << 29));
        assert_eq!((size("7"), size("7b"), size("7 kib")), (Ok(7), Ok(7), Ok(7 << 10)));
        for wrong in ["", "g", "8x", "8gg", "ib", "1.2.3g", "-1g"] {
            assert!(size(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn model_names_match_on_whole_words() {
        let a100 = "NVIDIA A100-SXM4-80GB";
        for asked in ["a100", "A100-SXM4", "nvidia a100", "sxm4", ""] {
            assert!(is_model(a100, asked), "{asked}");
        }
        for asked in ["a10", "100", "a100 80gb", "h100", "a100-sxm4-80gb-x"] {
            assert!(!is_model(a100, asked), "{asked}");
        }
        assert!(is_model("NVIDIA GeForce RTX 4090", "rtx4090") && !is_model("NVIDIA L40S", "l40"));
    }
}
