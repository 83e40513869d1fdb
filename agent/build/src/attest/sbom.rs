//! Describes an image's contents according to its distribution's package database, as an SPDX document.

use std::path::Path;
use std::sync::Arc;

use hoist_oci::Attestation;
use hoist_toolbox::hex;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::format_rfc3339;
use super::packages::{InstalledPackage, apk, distribution, dpkg};
use crate::cache::now;
use crate::solve::{GraphSolver, LayeredTree, blocking};
use crate::tree::{ConfinedRoot, names};
use crate::{BuildBackend, BuildError};

/// The predicate's type.
const SPDX_PREDICATE_TYPE: &str = "https://spdx.dev/Document";
/// The paths of rpm's databases, in all their forms.
const RPM_DATABASE_PATHS: [&str; 6] = [
    "var/lib/rpm/rpmdb.sqlite",
    "var/lib/rpm/Packages",
    "var/lib/rpm/Packages.db",
    "usr/lib/sysimage/rpm/rpmdb.sqlite",
    "usr/lib/sysimage/rpm/Packages",
    "usr/lib/sysimage/rpm/Packages.db",
];

pub(super) async fn make<W: BuildBackend>(
    solve: &Arc<GraphSolver<W>>,
    tree: &LayeredTree,
) -> Result<Attestation, BuildError> {
    let root = solve.mount(tree).await?;
    let (packages, distribution) = blocking(move || scan(&root)).await?;
    let created = format_rfc3339(solve.request.source_date_epoch.unwrap_or_else(now));
    let name = solve.request.first_name().cloned().unwrap_or_else(|| "image".into());
    Ok(Attestation {
        predicate_type: SPDX_PREDICATE_TYPE.into(),
        predicate: document(&name, &packages, &distribution, &created),
    })
}

/// Reads the package databases in a root filesystem.
fn scan(root: &ConfinedRoot) -> Result<(Vec<InstalledPackage>, (String, String)), BuildError> {
    if let Some(rpm) = RPM_DATABASE_PATHS.iter().find(|path| root.lstat(Path::new(path)).is_ok()) {
        return Err(BuildError::Request(format!(
            "a bill of materials (--sbom) of an image with rpm packages is not supported: /{rpm} is a database that Hoist \
             cannot read"
        )));
    }
    let read = |path: &str| -> Result<Option<String>, BuildError> {
        let bytes = root.read(Path::new(path)).map_err(|error| BuildError::io("read", path, error))?;
        Ok(bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
    };
    let mut packages = Vec::new();
    if let Some(text) = read("var/lib/dpkg/status")? {
        packages.extend(dpkg(&text));
    }
    // Images without dpkg itself have one file per package.
    let parts = Path::new("var/lib/dpkg/status.d");
    let flags = rustix::fs::OFlags::RDONLY | rustix::fs::OFlags::DIRECTORY;
    if let Ok(dir) = root.open(parts, flags) {
        let listed = names(std::os::fd::AsFd::as_fd(&dir)).map_err(|error| BuildError::io("list", parts, error))?;
        for name in listed.iter().filter(|name| !name.to_string_lossy().ends_with(".md5sums")) {
            let text = read(&parts.join(name).to_string_lossy())?;
            packages.extend(dpkg(&text.unwrap_or_default()));
        }
    }
    for path in ["lib/apk/db/installed", "usr/lib/apk/db/installed"] {
        if let Some(text) = read(path)? {
            packages.extend(apk(&text));
        }
    }
    packages.sort();
    packages.dedup();
    let release = match read("etc/os-release")? {
        Some(text) => Some(text),
        None => read("usr/lib/os-release")?,
    };
    Ok((packages, distribution(&release.unwrap_or_default())))
}

fn document(name: &str, packages: &[InstalledPackage], (id, version): &(String, String), created: &str) -> Value {
    let listed: Vec<Value> = packages.iter().enumerate().map(|(at, package)| entry(at, package, id, version)).collect();
    let relations: Vec<Value> = (0..packages.len())
        .map(|at| {
            json!({
                "spdxElementId": "SPDXRef-DOCUMENT",
                "relationshipType": "DESCRIBES",
                "relatedSpdxElement": format!("SPDXRef-Package-{at}"),
            })
        })
        .collect();
    let identity = hex(&Sha256::digest(format!("{name} {created} {}", json!(listed))));
    json!({
        "spdxVersion": "SPDX-2.3",
        "dataLicense": "CC0-1.0",
        "SPDXID": "SPDXRef-DOCUMENT",
        "name": name,
        "documentNamespace": format!("urn:hoist:sbom:{identity}"),
        "creationInfo": { "created": created, "creators": [concat!("Tool: hoist-", env!("CARGO_PKG_VERSION"))] },
        "packages": listed,
        "relationships": relations,
    })
}

fn entry(at: usize, package: &InstalledPackage, id: &str, version: &str) -> Value {
    let InstalledPackage { name, version: own, architecture, kind, license, maintainer } = package;
    let or_none = |text: &str| if text.is_empty() { "NOASSERTION".to_owned() } else { text.to_owned() };
    let distro = if id.is_empty() { String::new() } else { format!("&distro={id}-{version}") };
    let owner = if id.is_empty() { String::new() } else { format!("{id}/") };
    let code = |text: &str| text.replace('%', "%25").replace('+', "%2B").replace(':', "%3A").replace('~', "%7E");
    let place = format!("pkg:{kind}/{owner}{}@{}?arch={architecture}{distro}", code(name), code(own));
    json!({
        "SPDXID": format!("SPDXRef-Package-{at}"),
        "name": name,
        "versionInfo": own,
        "supplier": if maintainer.is_empty() { "NOASSERTION".to_owned() } else { format!("Person: {maintainer}") },
        "downloadLocation": "NOASSERTION",
        "filesAnalyzed": false,
        "licenseConcluded": "NOASSERTION",
        "licenseDeclared": or_none(license),
        "copyrightText": "NOASSERTION",
        "externalRefs": [{
            "referenceCategory": "PACKAGE-MANAGER",
            "referenceType": "purl",
            "referenceLocator": place,
        }],
    })
}
