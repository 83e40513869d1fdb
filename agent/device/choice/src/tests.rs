use hoist_proto::spec::{AssignedDevice, DeviceAttributes, DeviceKind, DeviceRequest, DeviceSource, NodeDevice};

use crate::{DeviceHold, DeviceLedger, DevicePool, GpuFallbacks, choose_all, gpu_fallbacks, offer};

fn device(name: &str, index: u32, facts: DeviceAttributes) -> NodeDevice {
    NodeDevice { name: name.into(), aliases: vec![index.to_string()], index, facts, shares: 1, ..NodeDevice::default() }
}

fn whole(name: &str, index: u32) -> NodeDevice {
    device(name, index, DeviceAttributes { model: "NVIDIA H200".into(), ..DeviceAttributes::default() })
}

fn part(name: &str, profile: &str) -> NodeDevice {
    device(
        name,
        7,
        DeviceAttributes { parent: "A100".into(), mig_profile: profile.into(), ..DeviceAttributes::default() },
    )
}

fn kind(name: &str, source: DeviceSource, devices: Vec<NodeDevice>) -> DeviceKind {
    DeviceKind { name: name.into(), source, capabilities: vec!["gpu".into()], devices, ..DeviceKind::default() }
}

fn nvidia(devices: Vec<NodeDevice>) -> DeviceKind {
    kind("nvidia.com/gpu", DeviceSource::Nvidia, devices)
}

fn graphics() -> DeviceKind {
    let own = device("pci-0000:00:02.0", 0, DeviceAttributes { by_name_only: true, ..DeviceAttributes::default() });
    kind("intel.com/gpu", DeviceSource::Sysfs, vec![own])
}

fn gpus(count: i64, options: &[(&str, &str)]) -> DeviceRequest {
    DeviceRequest {
        count: Some(count),
        capabilities: vec![vec!["gpu".into()]],
        options: options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
        ..DeviceRequest::default()
    }
}

const PARTITION_FALLBACK: GpuFallbacks = GpuFallbacks { parts: true, graphics: false };

fn pool(kinds: &[DeviceKind]) -> DevicePool<'_> {
    DevicePool {
        kinds,
        warnings: &[],
        previous: &[],
        name: &str::to_owned,
        stand_ins: PARTITION_FALLBACK,
        exclusive: false,
    }
}

fn take(
    pool: &DevicePool<'_>,
    ledger: &mut DeviceLedger,
    holder: &str,
    request: DeviceRequest,
) -> Result<String, String> {
    let mut next = ledger.clone();
    let (chosen, _) = choose_all(pool, &mut next, holder, &[request]).map_err(|error| error.to_string())?;
    *ledger = next;
    let names: Vec<&str> = chosen.iter().map(|one: &AssignedDevice| one.name.as_str()).collect();
    Ok(names.join(" "))
}

#[test]
fn integrated_graphics_are_assigned_only_when_named() {
    let kinds = [graphics(), nvidia(vec![whole("A", 0)])];
    let (pool, mut ledger) = (pool(&kinds), DeviceLedger::default());
    assert_eq!(take(&pool, &mut ledger, "a", gpus(1, &[])).unwrap(), "A");
    // The card is in use, and the integrated graphics do not replace it.
    assert!(take(&pool, &mut ledger, "b", gpus(1, &[])).unwrap_err().contains("held by a"));
    let intel = DeviceRequest { driver: Some("intel".into()), ..gpus(1, &[]) };
    assert_eq!(take(&pool, &mut ledger, "b", intel).unwrap(), "pci-0000:00:02.0");

    let alone = [graphics()];
    for request in
        [gpus(1, &[]), gpus(-1, &[]), DeviceRequest { count: None, device_ids: vec!["0".into()], ..gpus(0, &[]) }]
    {
        let told = take(&self::pool(&alone), &mut DeviceLedger::default(), "a", request.clone()).unwrap_err();
        assert!(told.contains("--gpus driver=intel"), "{told}");
        assert!(offer(&alone, &request, PARTITION_FALLBACK).unwrap().alternatives.is_empty());
    }
}

#[test]
fn cluster_without_other_gpus_falls_back_to_integrated_graphics() {
    let mut only = graphics();
    only.devices[0].facts.only_graphics = true;
    let (alone, other, card) = ([only], [graphics()], [nvidia(vec![whole("A", 0)])]);
    let graphics = |machines: &[&[DeviceKind]]| gpu_fallbacks(machines.iter().copied()).graphics;
    assert!(graphics(&[&alone, &[]]));
    // On the second machine there is another GPU, though its driver may not run.
    assert!(!graphics(&[&alone, &other]) && !graphics(&[&alone, &card]));
    let pool = DevicePool { stand_ins: GpuFallbacks { parts: true, graphics: true }, ..self::pool(&alone) };
    assert_eq!(take(&pool, &mut DeviceLedger::default(), "a", gpus(1, &[])).unwrap(), "pci-0000:00:02.0");
    assert_eq!(offer(&alone, &gpus(1, &[]), pool.stand_ins).unwrap().alternatives.len(), 1);
}

#[test]
fn whole_gpus_are_the_default_and_mig_partitions_need_a_profile() {
    let mixed = [nvidia(vec![part("3g", "3g.40gb"), part("1g", "1g.10gb"), whole("A", 0), whole("B", 1)])];
    let (pool, mut ledger) = (pool(&mixed), DeviceLedger::default());
    assert_eq!(take(&pool, &mut ledger, "a", gpus(1, &[])).unwrap(), "A");
    assert_eq!(take(&pool, &mut ledger, "b", gpus(1, &[("mig-profile", "1g.10gb")])).unwrap(), "1g");
    assert!(take(&pool, &mut ledger, "c", gpus(3, &[])).unwrap_err().contains("this machine has 2"));
    assert_eq!(take(&pool, &mut ledger, "c", gpus(1, &[])).unwrap(), "B");
    assert!(take(&pool, &mut ledger, "d", gpus(1, &[])).unwrap_err().contains("2 of 2 are held by a, c"));

    let divided = [nvidia(vec![part("3g", "3g.40gb"), part("1g", "1g.10gb")])];
    let alone = self::pool(&divided);
    assert_eq!(take(&alone, &mut DeviceLedger::default(), "a", gpus(1, &[])).unwrap(), "3g");
    assert!(
        take(&alone, &mut DeviceLedger::default(), "a", gpus(2, &[]))
            .unwrap_err()
            .contains("a process can use only one")
    );
    // Another machine has whole GPUs, so parts do not replace them.
    let machines = [&mixed[..], &divided[..]];
    assert!(!gpu_fallbacks(machines.into_iter()).parts && gpu_fallbacks([&divided[..]].into_iter()).parts);
    let among_others = DevicePool { stand_ins: GpuFallbacks::default(), ..self::pool(&divided) };
    let told = take(&among_others, &mut DeviceLedger::default(), "a", gpus(1, &[])).unwrap_err();
    assert!(told.contains("by mig-profile"), "{told}");
    let offered = |stand_ins| offer(&divided, &gpus(1, &[]), stand_ins).unwrap().alternatives.len();
    assert_eq!((offered(GpuFallbacks::default()), offered(PARTITION_FALLBACK)), (0, 1));
}

#[test]
fn containers_share_gpus_and_jobs_get_exclusive_ones() {
    let kinds = [DeviceKind { common: true, ..nvidia(vec![whole("A", 0), whole("B", 1)]) }];
    let (common, mut ledger) = (pool(&kinds), DeviceLedger::default());
    // Unused GPUs are chosen first.
    for (holder, gpu) in [("a", "A"), ("b", "B"), ("c", "A")] {
        assert_eq!(take(&common, &mut ledger, holder, gpus(1, &[])).unwrap(), gpu, "{holder}");
    }
    assert_eq!(take(&common, &mut ledger, "d", gpus(-1, &[])).unwrap(), "A B");
    let alone = [("share", "exclusive")];
    assert!(take(&common, &mut ledger, "e", gpus(1, &alone)).unwrap_err().contains("held by a, c, d, b"));
    let job = DevicePool { exclusive: true, ..pool(&kinds) };
    assert!(take(&job, &mut ledger, "e", gpus(1, &[])).is_err());
    assert!(ledger.release("b") && ledger.release("d"));
    assert_eq!(take(&job, &mut ledger, "e", gpus(1, &[])).unwrap(), "B");
    assert_eq!(take(&common, &mut ledger, "f", gpus(1, &[])).unwrap(), "A");
    assert!(take(&common, &mut ledger, "g", gpus(2, &[])).unwrap_err().contains("e"));
}

#[test]
fn device_is_found_by_any_spelling_of_its_pci_address() {
    let mut gpu = whole("A", 0);
    gpu.aliases.push("0000:1b:00.0".into());
    let kinds = [nvidia(vec![gpu])];
    for name in ["0000:1b:00.0", "0000:1B:00.0", "00000000:1B:00.0", "nvidia.com/gpu=0000:1b:00.0"] {
        let request = DeviceRequest { count: None, device_ids: vec![name.into()], ..gpus(0, &[]) };
        assert_eq!(take(&pool(&kinds), &mut DeviceLedger::default(), "a", request.clone()).unwrap(), "A", "{name}");
        assert_eq!(offer(&kinds, &request, PARTITION_FALLBACK).unwrap().alternatives.len(), 1, "{name}");
    }
    let mut ledger = DeviceLedger::default();
    ledger.take(("k".into(), "d".into()), DeviceHold { holder: "a".into(), parts: Some(1) });
    assert!(ledger.has_room(&("k".into(), "d".into()), 2, Some(1)));
    assert!(!ledger.has_room(&("k".into(), "d".into()), 2, Some(0)));
}
