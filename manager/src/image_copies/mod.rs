//! What the cluster needs and no registry has is kept on several nodes.
//!
//! - `catalog` knows which nodes have which images, and `names` compares their names.
//! - `needs` finds the images that services, jobs, schedules and revisions refer to.
//! - `plan` decides which nodes keep one of them.
//! - `relay` finds a manager that pulls an image for a node which cannot reach the registry.
//!
//! The loop that makes the copies is in `control`.

mod catalog;
mod names;
pub(crate) mod needs;
pub(crate) mod plan;
pub(crate) mod relay;

pub(crate) use catalog::{ImageCatalog, SharedCatalog, kept_image};
