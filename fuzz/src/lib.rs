//! Fuzz targets for Hoist's untrusted inputs, as functions of bytes. For any input, none of them may panic, hang, use
//! unbounded memory, or let an archive write outside its destination.
//!
//! cargo-fuzz runs them for hours with coverage guidance, and `tests/repository/fuzz.rs` for seconds in the test suite.
//! Both use the seeds in `seeds/<name>/`.

mod archives;
mod builds;
mod directories;
mod dockerfiles;
mod sif_images;
mod texts;

pub use archives::{archive, image_archive};
pub use builds::builds;
pub use dockerfiles::dockerfile;
pub use sif_images::{sif, squashfs};
pub use texts::{compose, image_config, manifest, oci_config, reference, registry, template};
