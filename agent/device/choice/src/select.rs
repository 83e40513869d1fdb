//! Chooses the devices for a request. This is a pure function of the existing devices and their holders.

use std::collections::BTreeSet;

use hoist_proto::spec::{
    AssignedDevice, DeviceKind as Kind, DeviceRequest, DeviceSource as Source, NodeDevice as Device,
};

use crate::name::normalize_pci_address;
use crate::request::{DeviceRequirements, DeviceSelector, DeviceShare, ParsedDeviceRequest, is_model, version};
use crate::{ChoiceError, DeviceHold, DeviceLedger, QualifiedName, Result};

/// A machine's devices, and the context in which they are allocated.
pub struct DevicePool<'a> {
    pub kinds: &'a [Kind],
    /// Problems with the machine's devices, which are added to errors about missing devices.
    pub warnings: &'a [String],
    /// The devices that the holder had before; it gets them again if possible.
    pub previous: &'a [AssignedDevice],
    /// Returns the name of a holder for an error.
    pub name: &'a dyn Fn(&str) -> String,
    pub stand_ins: GpuFallbacks,
    /// Whether the devices are for a job, which only shares devices if it requests that.
    pub exclusive: bool,
}

/// The devices that can substitute for a whole GPU in a request that does not name one. In a cluster, this depends on
/// all machines: requests wait for better devices if there are any.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GpuFallbacks {
    /// A part of a GPU, on a machine that only has parts.
    pub parts: bool,
    /// The CPU's integrated graphics.
    pub graphics: bool,
}

/// Chooses devices for each request in turn, and records them in the ledger so that later requests take them into
/// account. If this fails, the ledger must be discarded.
///
/// # Errors
/// `Request` for an invalid request; `NoSuchDevice` and `Impossible` if it could not be met even if all devices were
/// free; `Held` with the current holders.
pub fn choose_all(
    pool: &DevicePool<'_>,
    ledger: &mut DeviceLedger,
    holder: &str,
    requests: &[DeviceRequest],
) -> Result<(Vec<AssignedDevice>, Vec<Option<DeviceShare>>)> {
    let (mut all, mut shares) = (Vec::new(), Vec::new());
    for (place, request) in (0_u32..).zip(requests) {
        let request = ParsedDeviceRequest::of(request)?;
        for mut assigned in choose(&AllocationInput { pool, ledger, place }, &request)? {
            let open = pool.kinds.iter().any(|kind| kind.name == assigned.kind && kind.open);
            if !open {
                let hold = DeviceHold { holder: holder.to_owned(), parts: assigned.parts };
                ledger.take((assigned.kind.clone(), assigned.name.clone()), hold);
            }
            assigned.request = place;
            all.push(assigned);
            shares.push(request.share.clone());
        }
    }
    Ok((all, shares))
}

/// The input for one choice.
struct AllocationInput<'a> {
    pool: &'a DevicePool<'a>,
    ledger: &'a DeviceLedger,
    /// The index of the request.
    place: u32,
}

/// Chooses the devices for one request.
///
/// # Errors
/// `NoSuchDevice` and `Impossible` if it could not be met even if all devices were free; `Held` with the current
/// holders.
fn choose(view: &AllocationInput<'_>, request: &ParsedDeviceRequest) -> Result<Vec<AssignedDevice>> {
    if let DeviceSelector::Names(names) = &request.which {
        return named(view, request, names);
    }
    let kinds = candidates(view.pool, request)?;
    let mut shortest = None;
    for kind in kinds {
        match counted(view, kind, request) {
            Ok(chosen) => return Ok(chosen),
            // A temporary error is more useful than one about devices that can never meet the request.
            Err(error) => match (&shortest, &error) {
                (None, _) | (Some(ChoiceError::Impossible(_)), ChoiceError::Held(_)) => shortest = Some(error),
                _ => {}
            },
        }
    }
    Err(shortest.unwrap_or_else(|| no_driver(view.pool, request)))
}

/// Returns whether a request that names no device can get this one. Integrated graphics are for requests that name their
/// driver, and parts of GPUs for those that name a profile, unless they stand in for whole GPUs.
pub(crate) fn is_eligible(
    kind: &Kind,
    device: &Device,
    request: &ParsedDeviceRequest,
    stand_ins: GpuFallbacks,
) -> bool {
    let whole = device.facts.parent.is_empty() || request.needs.mig_profile.is_some();
    (!device.facts.by_name_only || stand_ins.graphics || !request.driver.is_empty())
        && (whole || (stand_ins.parts && has_only_partitions(kind)))
}

/// Returns what can replace whole GPUs in a cluster: integrated graphics only if no machine has anything else, and parts
/// only if no machine has a whole GPU of a kind that is divided somewhere.
pub fn gpu_fallbacks<'a>(machines: impl Iterator<Item = &'a [Kind]> + Clone) -> GpuFallbacks {
    let is_gpu = |kind: &&Kind| kind.capabilities.iter().any(|one| one == "gpu");
    let mut gpus = machines.clone().flatten().filter(is_gpu).flat_map(|kind| &kind.devices);
    GpuFallbacks { parts: parts_stand_in(machines), graphics: gpus.all(|device| device.facts.only_graphics) }
}

fn parts_stand_in<'a>(machines: impl Iterator<Item = &'a [Kind]> + Clone) -> bool {
    let is_part = |device: &Device| !device.facts.parent.is_empty();
    let divided = machines.clone().flatten().filter(|kind| kind.devices.iter().any(is_part));
    let divided: BTreeSet<&str> = divided.map(|kind| kind.name.as_str()).collect();
    divided.is_empty()
        || !machines.flatten().any(|kind| divided.contains(&*kind.name) && !kind.devices.iter().all(is_part))
}

/// Returns whether all GPUs of a kind are divided.
fn has_only_partitions(kind: &Kind) -> bool {
    !kind.devices.is_empty() && kind.devices.iter().all(|device| !device.facts.parent.is_empty())
}

/// Returns whether a request is for more parts than a program can use, as CUDA only sees one.
pub(crate) fn is_too_many_parts(kind: &Kind, request: &ParsedDeviceRequest) -> bool {
    matches!(request.which, DeviceSelector::Count(2..))
        && request.needs.mig_profile.is_none()
        && has_only_partitions(kind)
}

/// Returns the kinds that a request can refer to, with those from drivers first.
pub(crate) fn candidates<'a>(pool: &DevicePool<'a>, request: &ParsedDeviceRequest) -> Result<Vec<&'a Kind>> {
    let mut kinds: Vec<&Kind> = pool.kinds.iter().filter(|kind| fits(kind, request)).collect();
    if kinds.is_empty() {
        return Err(no_driver(pool, request));
    }
    let by_name = |kind: &Kind| !kind.devices.is_empty() && kind.devices.iter().all(|one| one.facts.by_name_only);
    let is_named = pool.stand_ins.graphics || !request.driver.is_empty();
    if !is_named && kinds.iter().all(|kind| by_name(kind)) {
        return Err(only_by_name(pool, kinds[0]));
    }
    kinds.retain(|kind| is_named || !by_name(kind));
    let rank = |kind: &&Kind| match kind.source {
        Source::Nvidia => 0,
        Source::Sysfs if kind.name == "amd.com/gpu" => 1,
        Source::Cdi | Source::Declared => 2,
        Source::Sysfs => 3,
    };
    kinds.sort_by_key(rank);
    Ok(kinds)
}

fn fits(kind: &Kind, request: &ParsedDeviceRequest) -> bool {
    let driver = request.driver.as_str();
    let vendor = kind.name.split('/').next().unwrap_or_default();
    let by_driver =
        driver.is_empty() || driver == kind.name || driver == vendor || vendor.strip_suffix(".com") == Some(driver);
    // NVIDIA's capabilities select features of its driver. Other kinds with the capability `gpu` count as having all of
    // these, except for `nvidia` itself.
    const NVIDIA_CAPABILITIES: [&str; 8] =
        ["nvidia", "compute", "compat32", "graphics", "utility", "video", "display", "ngx"];
    let has = |wanted: &String| {
        kind.capabilities.contains(wanted)
            || (kind.capabilities.iter().any(|own| own == "gpu") && NVIDIA_CAPABILITIES[1..].contains(&wanted.as_str()))
    };
    by_driver && (request.capabilities.is_empty() || request.capabilities.iter().any(|all| all.iter().all(has)))
}

fn only_by_name(pool: &DevicePool<'_>, kind: &Kind) -> ChoiceError {
    let vendor = kind.name.split('.').next().unwrap_or(&kind.name);
    let warnings: String = pool.warnings.iter().map(|warning| format!("; {warning}")).collect();
    ChoiceError::Impossible(format!(
        "no GPU found: this machine has only integrated graphics ({}), which must be requested by name, \
         as with --gpus driver={vendor}{warnings}",
        kind.name
    ))
}

fn no_driver(pool: &DevicePool<'_>, request: &ParsedDeviceRequest) -> ChoiceError {
    let gpu = request.capabilities.iter().flatten().any(|capability| capability == "gpu");
    let there: Vec<&str> = pool.kinds.iter().map(|kind| kind.name.as_str()).collect();
    let mut text =
        format!("could not select device driver {:?} with capabilities: {:?}", request.driver, request.capabilities);
    if !pool.warnings.is_empty() {
        text.push_str(&format!(": {}", pool.warnings.join("; ")));
    } else if gpu && there.is_empty() {
        text.push_str(
            ": this machine has no GPU that a driver, a CDI specification or the daemon's devices setting describes; \
             for NVIDIA install its driver with libnvidia-ml.so.1",
        );
    } else if there.is_empty() {
        text.push_str(": this machine has no devices");
    } else {
        text.push_str(&format!(": this machine has {}", there.join(", ")));
    }
    ChoiceError::Impossible(text)
}

fn counted(view: &AllocationInput<'_>, kind: &Kind, request: &ParsedDeviceRequest) -> Result<Vec<AssignedDevice>> {
    if is_too_many_parts(kind, request) {
        return Err(ChoiceError::Impossible(format!(
            "{} has only GPU partitions (MIG) here, and a process can use only one: request 1, or select several by \
             mig-profile or by name",
            kind.name
        )));
    }
    let meant = |device: &&Device| is_eligible(kind, device, request, view.pool.stand_ins);
    let meant: Vec<&Device> = kind.devices.iter().filter(meant).collect();
    let usable: Vec<&Device> =
        meant.iter().copied().filter(|device| device.set_aside.is_none() && meets(device, &request.needs)).collect();
    let wanted = match request.which {
        DeviceSelector::Count(count) => count as usize,
        _ => usable.len(),
    };
    let many = |count: usize| format!("{count} {} of {}", if count == 1 { "device" } else { "devices" }, kind.name);
    if wanted == 0 || usable.len() < wanted {
        let aside: Vec<String> = meant
            .iter()
            .filter_map(|device| Some(format!("{} is set aside: {}", device.short(), device.set_aside.as_ref()?)))
            .collect();
        let mut text =
            format!("{} {} requested, but this machine has {}", many(wanted.max(1)), were(wanted.max(1)), usable.len());
        if usable.len() < meant.len() && request.needs != DeviceRequirements::default() {
            text.push_str(&format!(" matching, out of {}", meant.len()));
        }
        if meant.is_empty() && has_only_partitions(kind) {
            text.push_str("; to use its GPU partitions (MIG), request them by mig-profile");
        }
        if !aside.is_empty() {
            text.push_str(&format!(" ({})", aside.join(", ")));
        }
        return Err(ChoiceError::Impossible(text));
    }
    let mut able = Vec::new();
    for device in &usable {
        let parts = view.parts(kind, device, request)?;
        if free(view, kind, device, parts) {
            able.push((*device, parts));
        }
    }
    if able.len() < wanted {
        return Err(ChoiceError::Held(format!(
            "{} {} requested: {}",
            many(wanted),
            were(wanted),
            holders(view, kind, &usable)
        )));
    }
    let chosen = if request.share.is_some() {
        packed(view, kind, able, wanted)
    } else {
        nearest(view, kind, least_used(view, kind, able, wanted), wanted)
    };
    Ok(chosen.into_iter().map(|(device, parts)| assigned(kind, device, parts, None)).collect())
}

fn were(count: usize) -> &'static str {
    if count == 1 { "was" } else { "were" }
}

fn named(view: &AllocationInput<'_>, request: &ParsedDeviceRequest, names: &[String]) -> Result<Vec<AssignedDevice>> {
    let mut chosen: Vec<AssignedDevice> = Vec::new();
    for name in names {
        for found in one_name(view, request, name)? {
            if !chosen.iter().any(|other| (&other.kind, &other.name) == (&found.kind, &found.name)) {
                chosen.push(found);
            }
        }
    }
    Ok(chosen)
}

fn one_name(view: &AllocationInput<'_>, request: &ParsedDeviceRequest, name: &str) -> Result<Vec<AssignedDevice>> {
    let qualified = QualifiedName::parse(name);
    let kinds: Vec<&Kind> = match &qualified {
        Some(whole) => view.pool.kinds.iter().filter(|kind| kind.name == whole.kind).collect(),
        None => candidates(view.pool, request)?,
    };
    let short = &*normalize_pci_address(qualified.as_ref().map_or(name, |whole| whole.name.as_str()));
    for kind in &kinds {
        let (devices, group): (Vec<&Device>, Option<&str>) = match kind.devices.iter().find(|device| device.is(short)) {
            Some(device) => (vec![device], None),
            None if short == "all" => (kind.devices.iter().collect(), Some("all")),
            None => continue,
        };
        let mut found = Vec::new();
        for device in devices {
            if let Some(reason) = &device.set_aside {
                return Err(ChoiceError::Held(format!("{}={} is set aside: {reason}", kind.name, device.short())));
            }
            if !meets(device, &request.needs) {
                return Err(ChoiceError::Impossible(format!("{}={short} does not match the options", kind.name)));
            }
            let parts = view.parts(kind, device, request)?;
            if !free(view, kind, device, parts) {
                return Err(ChoiceError::Held(format!(
                    "device {}={} was requested: {}",
                    kind.name,
                    device.short(),
                    holders(view, kind, &[device])
                )));
            }
            found.push(assigned(kind, device, parts, group.filter(|group| kind.groups.contains(*group))));
        }
        return Ok(found);
    }
    let there: Vec<String> = kinds
        .iter()
        .flat_map(|kind| kind.devices.iter().map(|device| format!("{}={}", kind.name, device.short())))
        .collect();
    let hint = if there.is_empty() { view.pool.warnings.join("; ") } else { format!("there are {}", there.join(", ")) };
    Err(ChoiceError::NoSuchDevice { name: name.to_owned(), hint })
}

fn assigned(kind: &Kind, device: &Device, parts: Option<u32>, group: Option<&str>) -> AssignedDevice {
    AssignedDevice {
        kind: kind.name.clone(),
        name: device.name.clone(),
        parts,
        of: device.shares,
        group: group.map(str::to_owned),
        request: 0,
    }
}

impl AllocationInput<'_> {
    /// Returns how many parts of a device a request gets; `None` is the whole device.
    fn parts(&self, kind: &Kind, device: &Device, request: &ParsedDeviceRequest) -> Result<Option<u32>> {
        let beside_others = kind.common && request.share.is_none() && !request.exclusive && !self.pool.exclusive;
        if beside_others { Ok(Some(0)) } else { parts(kind, device, request.share.as_ref()) }
    }
}

/// Returns the number of parts that correspond to a share; `None` is the whole device.
pub(crate) fn parts(kind: &Kind, device: &Device, share: Option<&DeviceShare>) -> Result<Option<u32>> {
    let Some(share) = share else { return Ok(None) };
    let exact = share.fraction * f64::from(device.shares);
    let parts = exact.round();
    if device.shares < 2 {
        return Err(ChoiceError::Impossible(format!(
            "{}={} cannot be shared: set devices.{}.shares in the daemon's configuration to allow it",
            kind.name,
            device.short(),
            kind.name
        )));
    }
    if parts < 1.0 || (exact - parts).abs() > 0.01 {
        return Err(ChoiceError::Impossible(format!(
            "a share of {} of {} is not a whole number of its {} parts",
            share.fraction, kind.name, device.shares
        )));
    }
    // The number of parts is less than `shares`, as the fraction is less than 1.
    Ok(Some(parts as u32))
}

fn free(view: &AllocationInput<'_>, kind: &Kind, device: &Device, parts: Option<u32>) -> bool {
    let key = (kind.name.clone(), device.name.clone());
    // A device without a number of parts can only be used whole.
    let shares = device.shares.max(1);
    kind.open || view.ledger.has_room(&key, shares, parts)
}

/// For devices that containers share: keeps those with the fewest holders, and all others with equally few.
fn least_used<'a>(
    view: &AllocationInput<'_>,
    kind: &Kind,
    mut able: Vec<(&'a Device, Option<u32>)>,
    wanted: usize,
) -> Vec<(&'a Device, Option<u32>)> {
    let holders = |device: &Device| {
        let holders = view.ledger.holds(&(kind.name.clone(), device.name.clone())).len();
        if had(view, kind, device) { 0 } else { holders }
    };
    let mut counts: Vec<usize> = able.iter().map(|(device, _)| holders(device)).collect();
    counts.sort_unstable();
    let most = wanted.checked_sub(1).and_then(|last| counts.get(last).copied()).unwrap_or(usize::MAX);
    able.retain(|(device, _)| holders(device) <= most);
    able
}

fn had(view: &AllocationInput<'_>, kind: &Kind, device: &Device) -> bool {
    view.pool
        .previous
        .iter()
        .any(|before| before.request == view.place && before.kind == kind.name && before.name == device.name)
}

/// Chooses the devices with the least free capacity for shares, so that unused devices stay available as a whole.
fn packed<'a>(
    view: &AllocationInput<'_>,
    kind: &Kind,
    mut able: Vec<(&'a Device, Option<u32>)>,
    wanted: usize,
) -> Vec<(&'a Device, Option<u32>)> {
    able.sort_by_key(|(device, _)| {
        let left = view.ledger.free(&(kind.name.clone(), device.name.clone()), device.shares);
        (!had(view, kind, device), left, device.index)
    });
    able.truncate(wanted);
    able
}

/// Chooses whole devices that are close to one another.
fn nearest<'a>(
    view: &AllocationInput<'_>,
    kind: &Kind,
    able: Vec<(&'a Device, Option<u32>)>,
    wanted: usize,
) -> Vec<(&'a Device, Option<u32>)> {
    let before: Vec<usize> = (0..able.len()).filter(|place| had(view, kind, able[*place].0)).take(wanted).collect();
    let link = |one: usize, other: usize| *able[one].0.facts.links.get(&able[other].0.name).unwrap_or(&0);
    let mut best = nearest_group(able.len(), wanted, &before, &link);
    best.sort_by_key(|place| able[*place].0.index);
    best.into_iter().map(|place| able[place]).collect()
}

/// Returns the indices of `wanted` devices that are close to one another, including those in `before`. Each possible
/// start is extended by the nearest devices, and the best group wins. Among equal groups, this is the one with the
/// weakest links to the remaining devices, so that devices that belong together stay together, and then the first.
pub fn nearest_group(all: usize, wanted: usize, before: &[usize], link: &dyn Fn(usize, usize) -> u32) -> Vec<usize> {
    let link = |one: usize, other: usize| u64::from(link(one, other));
    let grow = |mut group: Vec<usize>| {
        while group.len() < wanted {
            let near = |place: &usize| group.iter().map(|member| link(*member, *place)).sum::<u64>();
            let next =
                (0..all).filter(|place| !group.contains(place)).max_by_key(|place| (near(place), usize::MAX - place));
            let Some(next) = next else { break };
            group.push(next);
        }
        group
    };
    let starts: Vec<Vec<usize>> =
        if before.is_empty() { (0..all).map(|place| vec![place]).collect() } else { vec![before.to_vec()] };
    let score = |group: &Vec<usize>| {
        let inside: u64 = group.iter().flat_map(|one| group.iter().map(|other| link(*one, *other))).sum();
        let outside: u64 = group
            .iter()
            .flat_map(|one| (0..all).filter(|other| !group.contains(other)).map(|other| link(*one, other)))
            .sum();
        (inside, u64::MAX - outside)
    };
    let mut best: Option<Vec<usize>> = None;
    for start in starts {
        let group = grow(start);
        if best.as_ref().is_none_or(|best| score(&group) > score(best)) {
            best = Some(group);
        }
    }
    best.unwrap_or_default()
}

/// Describes the holders, such as `2 of 2 are held by train-a, train-b`.
fn holders(view: &AllocationInput<'_>, kind: &Kind, devices: &[&Device]) -> String {
    let mut names: Vec<String> = Vec::new();
    let mut held = 0;
    for device in devices {
        let holds = view.ledger.holds(&(kind.name.clone(), device.name.clone()));
        held += usize::from(!holds.is_empty());
        for hold in holds {
            let mut name = (view.pool.name)(&hold.holder);
            if let Some(parts) = hold.parts.filter(|parts| *parts > 0) {
                name.push_str(&format!(" ({parts} of {} parts)", device.shares));
            }
            if !names.contains(&name) {
                names.push(name);
            }
        }
    }
    let is = if held == 1 { "is" } else { "are" };
    format!("{held} of {} {is} held by {}", devices.len(), names.join(", "))
}

/// Returns whether a device has the required properties.
pub(crate) fn meets(device: &Device, needs: &DeviceRequirements) -> bool {
    let facts = &device.facts;
    let at_least = |have: &str, least: &Option<Vec<u32>>| {
        least.as_ref().is_none_or(|least| version(have).is_some_and(|have| have >= *least))
    };
    needs.model.as_ref().is_none_or(|model| is_model(&facts.model, model))
        && needs.memory.is_none_or(|least| facts.memory.is_some_and(|have| have >= least))
        && at_least(&facts.compute, &needs.compute)
        && at_least(&facts.driver_version, &needs.driver_version)
        && needs.mig_profile.as_ref().is_none_or(|profile| *profile == facts.mig_profile)
}
