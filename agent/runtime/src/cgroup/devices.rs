//! The devices that a container may use: a list of exceptions on v1, a BPF program on v2.

use oci_spec::runtime::{LinuxDeviceCgroup, LinuxDeviceType};

use super::{
    Cgroup, CgroupError, bpf,
    device_rule::{ACCESS_ALL, ACCESS_MKNOD, ACCESS_READ, ACCESS_WRITE, DeviceAccessRule, DeviceNodeKind},
    write,
};

const fn char_device(major: u32, minor: Option<u32>) -> DeviceAccessRule {
    DeviceAccessRule { allow: true, kind: Some(DeviceNodeKind::Char), major: Some(major), minor, access: ACCESS_ALL }
}

const fn any_mknod(kind: DeviceNodeKind) -> DeviceAccessRule {
    DeviceAccessRule { allow: true, kind: Some(kind), major: None, minor: None, access: ACCESS_MKNOD }
}

/// Rules that the default devices and terminals need. Nodes may be created for any device, but not opened.
const DEFAULT_DEVICE_RULES: [DeviceAccessRule; 11] = [
    any_mknod(DeviceNodeKind::Char),
    any_mknod(DeviceNodeKind::Block),
    char_device(1, Some(3)),
    char_device(1, Some(5)),
    char_device(1, Some(7)),
    char_device(1, Some(8)),
    char_device(1, Some(9)),
    char_device(5, Some(0)),
    char_device(5, Some(1)),
    char_device(5, Some(2)),
    char_device(136, None),
];

fn value(why: impl Into<String>) -> CgroupError {
    CgroupError::Value { what: "devices", why: why.into() }
}

/// Reads the rules of a spec and appends those that every container needs and the spec lacks.
pub(super) fn rules(spec: &[LinuxDeviceCgroup]) -> Result<Vec<DeviceAccessRule>, CgroupError> {
    let mut rules = Vec::with_capacity(spec.len() + DEFAULT_DEVICE_RULES.len());
    for entry in spec {
        let kind = match entry.typ().unwrap_or(LinuxDeviceType::A) {
            LinuxDeviceType::A => None,
            LinuxDeviceType::B => Some(DeviceNodeKind::Block),
            LinuxDeviceType::C | LinuxDeviceType::U => Some(DeviceNodeKind::Char),
            LinuxDeviceType::P => return Err(value("a rule has type p, which is not a device")),
        };
        let number = |number: Option<i64>| match number {
            None | Some(-1) => Ok(None),
            Some(number) => {
                u32::try_from(number).map(Some).map_err(|_| value(format!("{number} is not a valid device number")))
            }
        };
        let access = match entry.access().as_deref() {
            None | Some("") => ACCESS_ALL,
            Some(letters) => letters.chars().try_fold(0, |bits, letter| match letter {
                'r' => Ok(bits | ACCESS_READ),
                'w' => Ok(bits | ACCESS_WRITE),
                'm' => Ok(bits | ACCESS_MKNOD),
                other => Err(value(format!("{other:?} is not r, w or m"))),
            })?,
        };
        rules.push(DeviceAccessRule {
            allow: entry.allow(),
            kind,
            major: number(entry.major())?,
            minor: number(entry.minor())?,
            access,
        });
    }
    // Rules apply in order, so an allow rule only counts if no deny rule follows it.
    let allowed = rules.iter().rposition(|rule| !rule.allow).map_or(0, |denied| denied + 1);
    let missing: Vec<DeviceAccessRule> =
        DEFAULT_DEVICE_RULES.into_iter().filter(|rule| !rules[allowed..].contains(rule)).collect();
    rules.extend(missing);
    Ok(rules)
}

/// Applies the rules of a spec to a cgroup.
pub(super) fn apply(cgroup: &Cgroup, spec: &[LinuxDeviceCgroup]) -> Result<(), CgroupError> {
    let rules = rules(spec)?;
    // Only root can restrict devices. In rootless mode, the permissions of the device nodes apply, as they do outside
    // containers.
    if hoist_toolbox::ids::AvailableIds::are_mapped() {
        return Ok(());
    }
    if let Some((dir, false)) = cgroup.directory("devices") {
        return rules.iter().flat_map(v1_lines).try_for_each(|(allow, line)| {
            write(&dir.join(if allow { "devices.allow" } else { "devices.deny" }), &line)
        });
    }
    match cgroup.layout().v2() {
        Some(hierarchy) => {
            let dir = hierarchy.directory(cgroup.path());
            bpf::replace_device_program(&dir, &bpf::device_program(&rules))
                .map_err(|source| CgroupError::Io { what: format!("limit devices of {}", dir.display()), source })
        }
        None => Err(CgroupError::NoController { what: "devices", controller: "devices" }),
    }
}

/// Converts a rule to v1's syntax, where `a` means everything whatever follows, so a narrower rule becomes two lines.
fn v1_lines(rule: &DeviceAccessRule) -> Vec<(bool, String)> {
    let everything = rule.major.is_none() && rule.minor.is_none() && rule.access == ACCESS_ALL;
    let kinds: &[&str] = match rule.kind {
        Some(DeviceNodeKind::Block) => &["b"],
        Some(DeviceNodeKind::Char) => &["c"],
        None if everything => return vec![(rule.allow, "a".into())],
        None => &["b", "c"],
    };
    let number = |number: Option<u32>| number.map_or("*".to_owned(), |number| number.to_string());
    let letters: String = [(ACCESS_READ, 'r'), (ACCESS_WRITE, 'w'), (ACCESS_MKNOD, 'm')]
        .iter()
        .filter(|(bit, _)| rule.access & bit != 0)
        .map(|(_, letter)| letter)
        .collect();
    kinds
        .iter()
        .map(|kind| (rule.allow, format!("{kind} {}:{} {letters}", number(rule.major), number(rule.minor))))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn device_rules_are_converted_to_v1_syntax() {
        let spec: Vec<LinuxDeviceCgroup> = serde_json::from_str(
            r#"[{"allow":false,"access":"rwm"},{"allow":true,"type":"c","major":10,"minor":229,"access":"rw"},
                {"allow":true,"major":8}]"#,
        )
        .unwrap();
        let rules = rules(&spec).unwrap();
        let lines: Vec<_> = rules[..3].iter().flat_map(v1_lines).map(|(_, line)| line).collect();
        assert_eq!(lines, ["a", "c 10:229 rw", "b 8:* rwm", "c 8:* rwm"]);
        assert!(!rules[0].allow && rules[1].allow);
    }

    #[test]
    fn default_rules_are_not_duplicated() {
        let of = |json: &str| rules(&serde_json::from_str::<Vec<LinuxDeviceCgroup>>(json).unwrap()).unwrap().len();
        let (deny, null) = (r#"{"allow":false}"#, r#"{"allow":true,"type":"c","major":1,"minor":3,"access":"rwm"}"#);
        assert_eq!(of(&format!("[{deny}]")), 1 + DEFAULT_DEVICE_RULES.len());
        assert_eq!(of(&format!("[{deny},{null}]")), 1 + DEFAULT_DEVICE_RULES.len());
        // A later rule denies the device, so the default allow rule must be appended again.
        assert_eq!(of(&format!("[{null},{deny}]")), 2 + DEFAULT_DEVICE_RULES.len());
    }

    #[test]
    fn invalid_device_rules_are_rejected() {
        for json in
            [r#"[{"allow":true,"access":"x"}]"#, r#"[{"allow":true,"major":-5}]"#, r#"[{"allow":true,"type":"p"}]"#]
        {
            let spec: Vec<LinuxDeviceCgroup> = serde_json::from_str(json).unwrap();
            assert!(rules(&spec).is_err(), "{json}");
        }
    }
}
