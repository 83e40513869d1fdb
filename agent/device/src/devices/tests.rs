use std::assert_matches;
use std::collections::BTreeMap;

use hoist_choice::{DeviceLedger, DevicePool, choose_all};
use hoist_proto::spec::DeviceRequest;

use crate::inventory::near;
use crate::{Assigned, DeclaredDevices, DeviceError, DeviceManager, DeviceOptions};

fn devices(declared: &str) -> DeviceManager {
    let declared: BTreeMap<String, DeclaredDevices> = serde_json::from_str(declared).unwrap();
    DeviceManager::new(DeviceOptions { spec_dirs: Vec::new(), declared, generic: Vec::new(), hardware: false }).unwrap()
}

fn gpus(count: i64, options: &[(&str, &str)]) -> DeviceRequest {
    DeviceRequest {
        count: Some(count),
        capabilities: vec![vec!["gpu".into()]],
        options: options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
        ..DeviceRequest::default()
    }
}

fn these(names: &[&str]) -> DeviceRequest {
    DeviceRequest { count: None, device_ids: names.iter().map(|name| (*name).to_owned()).collect(), ..gpus(0, &[]) }
}

fn claim(devices: &DeviceManager, holder: &str, request: DeviceRequest) -> crate::Result<Vec<String>> {
    let grant = devices.claim(holder, &[request], &[], &[], &|id| format!("<{id}>"))?;
    Ok(grant.assigned.into_iter().map(|one| one.name).collect())
}

const TWO_DECLARED_GPUS: &str = r#"{"lab.example/gpu": {"nodes": ["/dev/null", "/dev/zero"], "inside": "/dev/lab{index}",
                      "model": "Lab 9", "memory": 16000000000, "shares": 4}}"#;

#[test]
fn claim_fails_with_the_holders_names_when_all_devices_are_held() {
    let devices = devices(TWO_DECLARED_GPUS);
    assert_eq!(claim(&devices, "a", gpus(1, &[])).unwrap(), ["0"]);
    assert_eq!(claim(&devices, "b", gpus(1, &[])).unwrap(), ["1"]);
    let error = claim(&devices, "c", gpus(1, &[])).unwrap_err();
    assert_matches!(error, DeviceError::Held(_));
    assert_eq!(error.to_string(), "1 device of lab.example/gpu was requested: 2 of 2 are held by <a>, <b>");
    let error = claim(&devices, "c", these(&["1"])).unwrap_err().to_string();
    assert_eq!(error, "device lab.example/gpu=1 was requested: 1 of 1 is held by <b>");
    devices.release("a");
    assert_eq!(claim(&devices, "c", these(&["lab.example/gpu=0"])).unwrap(), ["0"]);
    devices.release("b");
    devices.release("c");
    assert_eq!(claim(&devices, "d", gpus(-1, &[])).unwrap(), ["0", "1"]);
    assert!(claim(&devices, "e", gpus(-1, &[])).is_err());
}

#[test]
fn impossible_requests_are_distinguished_from_held_devices() {
    let devices = devices(TWO_DECLARED_GPUS);
    claim(&devices, "a", gpus(2, &[])).unwrap();
    // A check ignores the current holders.
    devices.check(&[gpus(2, &[])]).unwrap();
    for (request, words) in [
        (gpus(3, &[]), "3 devices of lab.example/gpu were requested, but this machine has 2"),
        (gpus(1, &[("model", "other")]), "this machine has 0 matching, out of 2"),
        (gpus(1, &[("memory", "20g")]), "this machine has 0 matching"),
        (gpus(1, &[("colour", "red")]), "option colour is not supported"),
        (gpus(1, &[("share-memory", "1g"), ("share", "0.5")]), "cannot be enforced"),
        (gpus(1, &[("share", "0.3")]), "not a whole number of its 4 parts"),
        (gpus(1, &[("share", "2")]), "between 0 and 1"),
        (these(&["7"]), "no such device: 7 (there are lab.example/gpu=0, lab.example/gpu=1)"),
        (gpus(0, &[]), "either Count or DeviceIDs"),
        (gpus(-2, &[]), "-2 is not a valid number of devices"),
        (DeviceRequest { count: Some(1), ..these(&["0"]) }, "cannot set both Count and DeviceIDs"),
        (DeviceRequest { driver: Some("nvidia".into()), ..gpus(1, &[]) }, "could not select device driver \"nvidia\""),
        (DeviceRequest { driver: Some("cdi".into()), ..these(&["0"]) }, "fully qualified device names"),
    ] {
        let error = devices.check(std::slice::from_ref(&request)).unwrap_err().to_string();
        assert!(error.contains(words), "{request:?}: {error}");
    }
    // The requests of one container are added up.
    assert!(devices.check(&[gpus(1, &[]), gpus(2, &[])]).is_err());
    let empty = self::devices("{}");
    assert!(empty.check(&[gpus(1, &[])]).unwrap_err().to_string().contains("libnvidia-ml.so.1"));
}

#[test]
fn shares_are_packed_and_block_whole_device_claims() {
    let devices = devices(TWO_DECLARED_GPUS);
    let half = || gpus(1, &[("share", "0.5")]);
    assert_eq!(claim(&devices, "a", half()).unwrap(), ["0"]);
    assert_eq!(claim(&devices, "b", half()).unwrap(), ["0"]);
    assert_eq!(claim(&devices, "c", gpus(1, &[("share", "0.75")])).unwrap(), ["1"]);
    let error = claim(&devices, "d", gpus(1, &[])).unwrap_err().to_string();
    assert!(error.contains("<a> (2 of 4 parts), <b> (2 of 4 parts), <c> (3 of 4 parts)"), "{error}");
    assert_eq!(claim(&devices, "d", gpus(1, &[("share", "0.25")])).unwrap(), ["1"]);
    devices.release("a");
    assert!(claim(&devices, "e", these(&["0"])).is_err());
    devices.release("b");
    assert_eq!(claim(&devices, "e", these(&["0"])).unwrap(), ["0"]);
}

#[test]
fn previous_devices_are_reassigned_and_failed_claim_changes_nothing() {
    let devices = devices(TWO_DECLARED_GPUS);
    let before = [Assigned { kind: "lab.example/gpu".into(), name: "1".into(), of: 4, ..Assigned::default() }];
    let grant = devices.claim("a", &[gpus(1, &[])], &before, &[], &str::to_owned).unwrap();
    assert_eq!(grant.assigned, before);
    assert!(devices.claim("a", &[gpus(1, &[]), gpus(2, &[])], &[], &[], &str::to_owned).is_err());
    assert_eq!(devices.holds("lab.example/gpu", "1")[0].holder, "a");
    devices.release("a");
    devices.restore("b", &before);
    assert_eq!(claim(&devices, "c", gpus(1, &[])).unwrap(), ["0"]);
    devices.set_aside("lab.example/gpu", "1", "XID 79").unwrap();
    devices.release("b");
    let error = claim(&devices, "d", gpus(2, &[])).unwrap_err().to_string();
    assert!(error.contains("this machine has 1 (1 is set aside: XID 79)"), "{error}");
    devices.make_available("lab.example/gpu", "1").unwrap();
    assert_eq!(claim(&devices, "d", gpus(1, &[])).unwrap(), ["1"]);
}

#[test]
fn devices_are_numbered_from_zero_in_the_container() {
    let devices = devices(TWO_DECLARED_GPUS);
    claim(&devices, "a", these(&["0"])).unwrap();
    let grant = devices.claim("b", &[gpus(1, &[])], &[], &[], &str::to_owned).unwrap();
    let node = &grant.edits.device_nodes[0];
    assert_eq!((node.path.as_str(), node.host()), ("/dev/lab0", "/dev/zero"));
    assert_eq!(grant.edits.env, ["DOCKER_RESOURCE_LAB_EXAMPLE_GPU=1"]);
}

#[test]
fn generic_resources_are_parsed_and_claimed() {
    let generic = ["SSD=2", "FPGA=left", "FPGA=right"].map(str::to_owned).to_vec();
    let options = DeviceOptions { spec_dirs: Vec::new(), generic, hardware: false, ..DeviceOptions::default() };
    let devices = DeviceManager::new(options).unwrap();
    let of =
        |kind: &str, count| DeviceRequest { driver: Some(kind.into()), count: Some(count), ..DeviceRequest::default() };
    assert_eq!(claim(&devices, "a", of("FPGA", 1)).unwrap(), ["left"]);
    assert_eq!(claim(&devices, "b", of("FPGA", 1)).unwrap(), ["right"]);
    assert!(claim(&devices, "c", of("SSD", 3)).is_err());
    assert_eq!(claim(&devices, "c", of("SSD", 2)).unwrap(), ["0", "1"]);
    for bad in ["SSD", "=1", "SSD=0", "SSD="] {
        assert!(crate::parse_generic(&[bad.to_owned()]).is_err(), "{bad}");
    }
}

#[test]
fn nvlink_connected_gpus_are_assigned_together() {
    use crate::inventory::{InventoryDevice, InventoryKind, Source};
    // Two pairs joined by NVLink, 0-2 and 1-3.
    let device = |index: u32| {
        let mut device = InventoryDevice::named(format!("G{index}"), index);
        for other in (0..4).filter(|other| *other != index) {
            let near = if (index + other).is_multiple_of(2) { near::NVLINK } else { near::SAME_NUMA_NODE };
            device.facts.links.insert(format!("G{other}"), near);
        }
        device
    };
    let kind = InventoryKind {
        name: "x.com/gpu".into(),
        source: Source::Sysfs,
        capabilities: vec!["gpu".into()],
        devices: (0..4).map(device).collect(),
        ..InventoryKind::default()
    };
    let kinds = [kind.to_device_kind()];
    let mut ledger = DeviceLedger::default();
    let choose = |ledger: &DeviceLedger, count| {
        let pool = DevicePool {
            kinds: &kinds,
            warnings: &[],
            previous: &[],
            name: &str::to_owned,
            stand_ins: Default::default(),
            exclusive: false,
        };
        let (chosen, _) = choose_all(&pool, &mut ledger.clone(), "b", &[gpus(count, &[])]).unwrap();
        chosen.into_iter().map(|one| one.name).collect::<Vec<_>>()
    };
    assert_eq!(choose(&ledger, 2), ["G0", "G2"]);
    ledger.take(("x.com/gpu".into(), "G0".into()), crate::DeviceHold { holder: "a".into(), parts: None });
    assert_eq!(choose(&ledger, 2), ["G1", "G3"]);
    // A single GPU is taken from the pair that is already broken up.
    assert_eq!(choose(&ledger, 1), ["G2"]);
}
