//! Determines which of a machine's devices could meet a request, regardless of who holds them, for callers that count
//! before they choose.

use hoist_proto::spec::{DeviceKind, DeviceRequest};

use crate::name::normalize_pci_address;
use crate::request::{DeviceSelector, ParsedDeviceRequest};
use crate::select::{DevicePool, GpuFallbacks, candidates, is_eligible, is_too_many_parts, meets, parts};
use crate::{QualifiedName, Result};

/// All devices that could meet a request. The first alternative with enough free devices is used, as in
/// [`choose_all`](crate::choose_all). Without alternatives, the machine can never meet the request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeviceOffer {
    pub alternatives: Vec<OfferAlternative>,
}

/// A set of devices, any `count` of which satisfy a request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OfferAlternative {
    pub count: usize,
    /// Whether only a part of each device is requested. The devices with the least free capacity are then used first,
    /// so that unused devices stay available as a whole.
    pub shared: bool,
    /// The devices, sorted by index.
    pub parts: Vec<OfferedDevice>,
}

/// A device, and how much of it is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OfferedDevice {
    /// The index of the kind, and that of the device within it.
    pub kind: usize,
    pub device: usize,
    /// The number of parts; 0 for devices that are available to everyone at any time.
    pub parts: u32,
}

/// Finds the devices that could meet a request. Those that are set aside are included, as they may return.
///
/// # Errors
/// If the request is invalid on any machine, regardless of its devices.
pub fn offer(kinds: &[DeviceKind], request: &DeviceRequest, stand_ins: GpuFallbacks) -> Result<DeviceOffer> {
    let request = ParsedDeviceRequest::of(request)?;
    let alternatives = match &request.which {
        DeviceSelector::Names(names) => named(kinds, &request, names, stand_ins).into_iter().collect(),
        DeviceSelector::Count(_) | DeviceSelector::All => counted(kinds, &request, stand_ins),
    };
    Ok(DeviceOffer { alternatives })
}

fn found<'a>(kinds: &'a [DeviceKind], request: &ParsedDeviceRequest, stand_ins: GpuFallbacks) -> Vec<&'a DeviceKind> {
    let pool = DevicePool { kinds, warnings: &[], previous: &[], name: &str::to_owned, stand_ins, exclusive: true };
    candidates(&pool, request).unwrap_or_default()
}

fn part(
    kinds: &[DeviceKind],
    kind: &DeviceKind,
    device: usize,
    request: &ParsedDeviceRequest,
) -> Option<OfferedDevice> {
    let place = kinds.iter().position(|one| one.name == kind.name)?;
    let one = kind.devices.get(device).filter(|device| meets(device, &request.needs))?;
    let parts = parts(kind, one, request.share.as_ref()).ok()?.unwrap_or(one.shares.max(1));
    Some(OfferedDevice { kind: place, device, parts: if kind.open { 0 } else { parts } })
}

fn counted(kinds: &[DeviceKind], request: &ParsedDeviceRequest, stand_ins: GpuFallbacks) -> Vec<OfferAlternative> {
    let of_kind = |kind: &DeviceKind| {
        let meant = |device: &usize| is_eligible(kind, &kind.devices[*device], request, stand_ins);
        let parts: Vec<OfferedDevice> =
            (0..kind.devices.len()).filter(meant).filter_map(|device| part(kinds, kind, device, request)).collect();
        let count = match request.which {
            DeviceSelector::Count(count) => usize::try_from(count).unwrap_or(usize::MAX),
            _ => parts.len(),
        };
        let enough = count > 0 && parts.len() >= count && !is_too_many_parts(kind, request);
        enough.then(|| OfferAlternative { count, shared: request.share.is_some(), parts })
    };
    found(kinds, request, stand_ins).into_iter().filter_map(of_kind).collect()
}

/// Returns all named devices without duplicates, or `None` if one of them does not exist.
fn named(
    kinds: &[DeviceKind],
    request: &ParsedDeviceRequest,
    names: &[String],
    stand_ins: GpuFallbacks,
) -> Option<OfferAlternative> {
    let mut parts: Vec<OfferedDevice> = Vec::new();
    for name in names {
        let whole = QualifiedName::parse(name);
        let of = match &whole {
            Some(whole) => kinds.iter().filter(|kind| kind.name == whole.kind).collect(),
            None => found(kinds, request, stand_ins),
        };
        let short = &*normalize_pci_address(whole.as_ref().map_or(name.as_str(), |whole| whole.name.as_str()));
        let (kind, places) = of.into_iter().find_map(|kind| {
            let one = kind.devices.iter().position(|device| device.is(short)).map(|place| vec![place]);
            let places = one.or_else(|| (short == "all").then(|| (0..kind.devices.len()).collect()))?;
            Some((kind, places))
        })?;
        for place in places {
            let part = part(kinds, kind, place, request)?;
            if !parts.iter().any(|known| (known.kind, known.device) == (part.kind, part.device)) {
                parts.push(part);
            }
        }
    }
    Some(OfferAlternative { count: parts.len(), shared: request.share.is_some(), parts })
}

#[cfg(test)]
mod tests {
    use hoist_proto::spec::{DeviceAttributes, NodeDevice};

    use super::*;

    fn kinds() -> Vec<DeviceKind> {
        let device = |index: u32, model: &str| NodeDevice {
            name: format!("GPU-{index}"),
            aliases: vec![index.to_string()],
            index,
            shares: 4,
            facts: DeviceAttributes {
                model: model.into(),
                memory: Some(u64::from(index + 1) << 30),
                ..Default::default()
            },
            ..NodeDevice::default()
        };
        let kind = |name: &str, devices| DeviceKind {
            name: name.into(),
            capabilities: vec!["gpu".into()],
            devices,
            ..DeviceKind::default()
        };
        let mut kinds = vec![
            kind("lab.example/gpu", vec![device(0, "Lab 9"), device(1, "Lab 9"), device(2, "Lab 10")]),
            kind("other.example/gpu", vec![device(0, "Other")]),
        ];
        kinds[0].devices[1].set_aside = Some("broken".into());
        kinds
    }

    /// The kind index, device index and number of parts of one offered device.
    type OfferedDeviceTuple = (usize, usize, u32);

    fn places(options: &[(&str, &str)], count: i64, ids: &[&str]) -> Vec<(usize, Vec<OfferedDeviceTuple>)> {
        let request = DeviceRequest {
            count: (count != 0).then_some(count),
            device_ids: ids.iter().map(|id| (*id).to_owned()).collect(),
            capabilities: vec![vec!["gpu".into()]],
            options: options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
            ..DeviceRequest::default()
        };
        let offer = offer(&kinds(), &request, GpuFallbacks::default()).unwrap();
        let parts =
            |one: &OfferAlternative| one.parts.iter().map(|part| (part.kind, part.device, part.parts)).collect();
        offer.alternatives.iter().map(|one| (one.count, parts(one))).collect()
    }

    #[test]
    fn offer_includes_all_matching_devices_even_unavailable_ones() {
        assert_eq!(places(&[], 1, &[]), [(1, vec![(0, 0, 4), (0, 1, 4), (0, 2, 4)]), (1, vec![(1, 0, 4)])]);
        assert_eq!(places(&[], 2, &[]), [(2, vec![(0, 0, 4), (0, 1, 4), (0, 2, 4)])]);
        assert_eq!(places(&[("model", "lab 9"), ("memory", "2g")], 1, &[]), [(1, vec![(0, 1, 4)])]);
        assert_eq!(places(&[("share", "0.5"), ("model", "other")], 1, &[]), [(1, vec![(1, 0, 2)])]);
        assert_eq!(places(&[("share", "0.3")], 1, &[]), [], "no whole number of parts");
        assert_eq!(places(&[], -1, &[]).len(), 2);
        assert_eq!(places(&[], 0, &["2", "GPU-0", "2"]), [(2, vec![(0, 2, 4), (0, 0, 4)])]);
        assert_eq!(places(&[], 0, &["2", "7"]), []);
    }
}
