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

/// Why a text is not a valid kind or name of a device.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDeviceName {
    #[error("{0:?} is not of the form vendor.com/class")]
    NoClass(String),
    #[error("the vendor of {0:?} must have 1 to 253 characters")]
    VendorLength(String),
    #[error("the vendor of {kind:?} is not a DNS name: invalid label {label:?}")]
    VendorLabel { kind: String, label: String },
    #[error("the class of {0:?} is longer than 63 characters")]
    ClassLength(String),
    #[error("the class of {kind:?} {problem}")]
    Class { kind: String, problem: String },
    #[error("the device name {name:?} {problem}")]
    Device { name: String, problem: String },
}

/// Checks that a kind consists of a DNS subdomain, a slash, and a name of at most 63 characters.
pub fn check_kind(kind: &str) -> Result<(), InvalidDeviceName> {
    let Some((vendor, class)) = kind.split_once('/') else {
        return Err(InvalidDeviceName::NoClass(kind.into()));
    };
    if vendor.is_empty() || vendor.len() > 253 {
        return Err(InvalidDeviceName::VendorLength(kind.into()));
    }
    for label in vendor.split('.') {
        let good = (1..=63).contains(&label.len())
            && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
            && !label.starts_with('-')
            && !label.ends_with('-');
        if !good {
            return Err(InvalidDeviceName::VendorLabel { kind: kind.into(), label: label.into() });
        }
    }
    if class.len() > 63 {
        return Err(InvalidDeviceName::ClassLength(kind.into()));
    }
    well_formed(class, "_-.").map_err(|problem| InvalidDeviceName::Class { kind: kind.into(), problem })
}

/// Checks the characters of a device's name.
pub fn check_device(name: &str) -> Result<(), InvalidDeviceName> {
    // CDI's reference implementation also permits colons, which occur in NVIDIA's names of MIG devices.
    well_formed(name, "_-.:").map_err(|problem| InvalidDeviceName::Device { name: name.into(), problem })
}

fn well_formed(text: &str, between: &str) -> Result<(), String> {
    if text.is_empty() {
        return Err("is empty".into());
    }
    if !text.starts_with(|c: char| c.is_ascii_alphanumeric()) || !text.ends_with(|c: char| c.is_ascii_alphanumeric()) {
        return Err("must begin and end with a letter or a digit".into());
    }
    match text.chars().find(|c| !c.is_ascii_alphanumeric() && !between.contains(*c)) {
        Some(bad) => Err(format!("cannot contain {bad:?}")),
        None => Ok(()),
    }
}
