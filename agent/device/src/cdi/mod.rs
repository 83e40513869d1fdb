//! The Container Device Interface (CDI): files that describe what a container with a device needs.

mod apply;
mod cache;
mod check;
mod cuda_compat;
mod hook;
mod model;
mod nvidia_hooks;
mod read;
mod version;

pub use hoist_choice::{QualifiedName, is_qualified};

pub use apply::apply;
pub use cache::{CdiDeviceRef, CdiSpecCache, SPEC_DIRS};
pub(crate) use cuda_compat::unmet_requirement;
pub use hook::run_hook_if_invoked;
pub use model::{CdiDevice, CdiSpec, ContainerEdits, DeviceNode, Hook, IntelRdt, Mount, NetDevice};
pub use nvidia_hooks::ImageFileLookup;
pub(crate) use nvidia_hooks::{complete_loader_libraries, hook_for_other_engines, library_dir, replace_toolkit_hooks};
pub use read::{parse, read};
pub use version::minimum;

#[cfg(test)]
mod tests;
