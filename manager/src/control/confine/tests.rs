/// Each type is taken apart field by field. With `..`, a new field would be allowed unseen.
#[test]
fn every_field_of_a_spec_is_classified() {
    let sources = [include_str!("container.rs"), include_str!("service.rs")].concat();
    let types = [
        "ServiceSpec",
        "TaskSpec",
        "ContainerSpec",
        "Security",
        "Namespaces",
        "Resources",
        "DeviceRequest",
        "Mount",
        "FileMount",
        "PortSpec",
        "Logging",
        "LifecycleHook",
        "NetworkAttachment",
        "Route",
        "ServiceQueueSettings",
        "NetworkSpec",
        "IpamSpec",
        "VolumeSpec",
    ];

    for name in types {
        let starts = [" ", "("].map(|before| format!("{before}{name} {{"));
        let patterns: Vec<&str> = starts.iter().flat_map(|start| sources.split(start.as_str()).skip(1)).collect();

        assert!(!patterns.is_empty(), "{name} is not taken apart");
        for pattern in patterns {
            assert!(!pattern.split('}').next().unwrap().contains(".."), "a pattern of {name} leaves fields out");
        }
    }
}
