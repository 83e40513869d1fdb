//! Makes a release from the running binary. It is the archive of `contrib/package`, without man pages and documents.

use std::{
    io::{self, Read},
    process::Command,
};

use flate2::{Compression, write::GzEncoder};
use hoist_cli_base::edition::Edition;
use hoist_proto::protocol::Protocol;

use super::{FileKind, Manifest, Release, ReleaseError, ReleaseFile, digest, manifest::ProtocolRange};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const EXECUTABLE: u32 = 0o755;
const READABLE: u32 = 0o644;

const INSTALLER_FILES: [(&str, u32, &str); 5] = [
    ("install", EXECUTABLE, include_str!("../../../../contrib/install")),
    ("setup.sh", READABLE, include_str!("../../../../contrib/setup.sh")),
    ("hoist.service", READABLE, include_str!("../../../../contrib/hoist.service")),
    ("hoist.socket", READABLE, include_str!("../../../../contrib/hoist.socket")),
    ("apparmor", READABLE, include_str!("../../../../contrib/apparmor/hoist")),
];

/// Returns the manifest of the release before it is made, so without a digest. There is none if the binary cannot be a
/// node's.
pub(crate) fn manifest(edition: Edition) -> Option<Manifest> {
    let architecture = std::env::consts::ARCH;
    let name = format!("hoist-{VERSION}-linux-{architecture}.tar.gz");

    matches!(edition, Edition::Full(_)).then(|| Manifest {
        version: VERSION.to_owned(),
        date: None,
        protocol: Some(ProtocolRange { oldest: Protocol::OLDEST.number(), newest: Protocol::NEWEST.number() }),
        files: vec![ReleaseFile::new(name, FileKind::Archive, architecture, String::new())],
    })
}

/// The same binary always gives the same archive, so a repeated command need not upload it again.
pub(crate) fn make(mut manifest: Manifest) -> Result<Release, ReleaseError> {
    let directory = tempfile::tempdir()?;
    for file in &mut manifest.files {
        let path = directory.path().join(&file.name);
        write_archive(fs_err::File::create(&path)?)?;
        file.sha256 = digest(fs_err::File::open(&path)?)?;
    }
    Release::temporary(manifest, directory)
}

fn write_archive(file: fs_err::File) -> io::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::fast()));
    let mut append = |name: &str, mode: u32, size: u64, content: &mut dyn Read| {
        let mut header = tar::Header::new_gnu();
        header.set_mode(mode);
        header.set_size(size);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        archive.append_data(&mut header, format!("hoist-{VERSION}/{name}"), content)
    };

    let binary_path = std::env::current_exe()?;
    let mut binary = fs_err::File::open(&binary_path)?;
    append("hoist", EXECUTABLE, binary.metadata()?.len(), &mut binary)?;

    for (name, mode, text) in INSTALLER_FILES {
        append(name, mode, text.len() as u64, &mut text.as_bytes())?;
    }

    for shell in ["bash", "zsh", "fish"] {
        let script = Command::new(&binary_path).args(["completion", shell]).output()?.stdout;
        append(&format!("completion.{shell}"), READABLE, script.len() as u64, &mut script.as_slice())?;
    }
    archive.into_inner()?.finish().map(drop)
}
