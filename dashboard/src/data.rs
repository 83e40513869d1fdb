//! Data shared by several pages, read from the in-memory state of the engine and the cluster.

pub mod attention;
pub mod containers;
pub mod disk;
pub mod edited_files;
pub mod gpu_day;
pub mod image_updates;
pub mod listed;
pub mod other_nodes;
pub mod project_data;
pub mod project_files;
pub mod services;
pub mod usage_charts;
