//! Device names: `vendor.com/class` and `vendor.com/class=device`.

use std::borrow::Cow;
use std::fmt;

/// The full name of a device.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct QualifiedName {
    /// `vendor.com/class`
    pub kind: String,
    pub name: String,
}

impl QualifiedName {
    /// Parses a name; `None` if it is incomplete or malformed.
    pub fn parse(text: &str) -> Option<Self> {
        let (kind, name) = text.split_once('=')?;
        (check_kind(kind).is_ok() && check_device(name).is_ok()).then(|| Self { kind: kind.into(), name: name.into() })
    }
}

impl fmt::Display for QualifiedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.kind, self.name)
    }
}

/// Converts a PCI address from the form of NVIDIA's tools to the kernel's: `00000000:1B:00.0` becomes `0000:1b:00.0`.
/// Any other name is returned unchanged.
pub(crate) fn normalize_pci_address(name: &str) -> Cow<'_, str> {
    let parts: Vec<&str> = name.split([':', '.']).collect();
    let is_hex = |part: &&str| !part.is_empty() && part.chars().all(|c| c.is_ascii_hexdigit());
    match parts[..] {
        [domain, bus, slot, function]
            if parts.iter().all(is_hex) && (domain.len(), bus.len(), slot.len(), function.len()) == (8, 2, 2, 1) =>
        {
            let domain = domain.strip_prefix("0000").unwrap_or(domain);
            Cow::Owned(format!("{domain}:{bus}:{slot}.{function}").to_lowercase())
        }
        [domain, bus, slot, function]
            if parts.iter().all(is_hex) && (domain.len(), bus.len(), slot.len(), function.len()) == (4, 2, 2, 1) =>
        {
            Cow::Owned(name.to_lowercase())
        }
        _ => Cow::Borrowed(name),
    }
}

/// Returns whether a text is the full name of a device, and not a path.
pub fn is_qualified(text: &str) -> bool {
    QualifiedName::parse(text).is_some()
}

/// Checks that a kind consists of a DNS subdomain, a slash, and a name of at most 63 characters.
pub fn check_kind(kind: &str) -> Result<(), String> {
    let Some((vendor, class)) = kind.split_once('/') else {
        return Err(format!("{kind:?} is not of the form vendor.com/class"));
    };
    if vendor.is_empty() || vendor.len() > 253 {
        return Err(format!("the vendor of {kind:?} must have 1 to 253 characters"));
    }
    for label in vendor.split('.') {
        let good = (1..=63).contains(&label.len())
            && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
            && !label.starts_with('-')
            && !label.ends_with('-');
        if !good {
            return Err(format!("the vendor of {kind:?} is not a DNS name: invalid label {label:?}"));
        }
    }
    if class.len() > 63 {
        return Err(format!("the class of {kind:?} is longer than 63 characters"));
    }
    well_formed(class, "_-.").map_err(|why| format!("the class of {kind:?} {why}"))
}

/// Checks the characters of a device's name.
pub fn check_device(name: &str) -> Result<(), String> {
    // CDI's reference implementation also permits colons, which occur in NVIDIA's names of MIG devices.
    well_formed(name, "_-.:").map_err(|why| format!("the device name {name:?} {why}"))
}

fn well_formed(text: &str, between: &str) -> Result<(), String> {
    if text.is_empty() {
        return Err("is empty".into());
    }
    if !text.starts_with(|c: char| c.is_ascii_alphanumeric()) || !text.ends_with(|c: char| c.is_ascii_alphanumeric()) {
        return Err("must begin and end with a letter or a digit".into());
    }
    match text.chars().find(|c| !c.is_ascii_alphanumeric() && !between.contains(*c)) {
        Some(bad) => Err(format!("cannot have {bad:?}")),
        None => Ok(()),
    }
}
