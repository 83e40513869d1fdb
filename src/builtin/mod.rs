//! Programs that are compiled into Hoist and run inside containers. `build.rs` builds them as static executables.
//!
//! - `web/` is the program in the image `hoist/hello`, so that users can try everything without a registry.
//! - `steps/` is mounted into the containers of jobs that run scripts: `srun` and the other commands that scripts call.

use std::{io, os::unix::fs::PermissionsExt, path::Path};

use hoist_image::{BuiltinImage, BuiltinImageSource, ContainerConfig, Reference};

/// The reference of the built-in image.
pub const HELLO_IMAGE_REFERENCE: &str = "hoist/hello:latest";

const HELLO_BINARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/hello"));

const STEPS_BINARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/steps"));

#[cfg(test)]
#[allow(dead_code, clippy::duplicate_mod, clippy::print_stdout, clippy::print_stderr)]
#[path = "steps/main.rs"]
mod steps;

// Also compile the program inside the image here, so that lints and tests cover it.
#[cfg(test)]
#[allow(dead_code, clippy::duplicate_mod, clippy::print_stdout, clippy::print_stderr)]
#[path = "web/main.rs"]
mod web;

/// Writes the program that runs the steps of jobs to the path where the node's agent expects it. Containers that have
/// an older version mounted keep it.
///
/// # Errors
/// Fails if the program cannot be written.
pub fn install_steps(data_root: &Path) -> io::Result<()> {
    let path = data_root.join(hoist_proto::spec::JobBatch::HELPER_FILE);
    if std::fs::read(&path).is_ok_and(|there| there == STEPS_BINARY) {
        return Ok(());
    }
    fs_err::create_dir_all(path.parent().unwrap_or(data_root))?;
    let partial = path.with_extension("tmp");
    fs_err::write(&partial, STEPS_BINARY)?;
    fs_err::set_permissions(&partial, std::fs::Permissions::from_mode(0o755))?;
    fs_err::rename(&partial, &path)
}

/// The built-in image, to register with the engine's images.
pub const HELLO_IMAGE: BuiltinImageSource = BuiltinImageSource { reference: HELLO_IMAGE_REFERENCE, make };

/// Builds the image.
///
/// # Errors
/// Fails only if writing an archive into memory fails, which does not happen.
fn make() -> Result<BuiltinImage, hoist_image::Error> {
    let reference = Reference::parse(HELLO_IMAGE_REFERENCE)?;
    let layer =
        layer().map_err(|source| hoist_image::Error::Archive { what: HELLO_IMAGE_REFERENCE.to_owned(), source })?;
    let config = ContainerConfig {
        entrypoint: Some(vec!["/hello".to_owned()]),
        cmd: Some(vec!["serve".to_owned()]),
        exposed_ports: vec!["80/tcp".to_owned()],
        working_dir: "/".to_owned(),
        ..ContainerConfig::default()
    };
    Ok(BuiltinImage { reference, layer, config })
}

/// Returns the image's only layer, which contains the program as `/hello`. The bytes are reproducible, so the image's
/// id depends only on the program.
///
/// # Errors
/// Fails only if writing an archive into memory fails, which does not happen.
pub fn layer() -> io::Result<Vec<u8>> {
    let mut header = tar::Header::new_ustar();
    header.set_entry_type(tar::EntryType::Regular);
    header.set_mode(0o755);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header.set_size(HELLO_BINARY.len() as u64);
    let mut archive = tar::Builder::new(Vec::with_capacity(HELLO_BINARY.len() + 2048));
    archive.append_data(&mut header, "hello", HELLO_BINARY)?;
    archive.into_inner()
}
