//! Hoist's own API under `/hoist/v1/`.
//!
//! - [`ports`]: withholds a container's ports, and publishes them.
//! - [`projects`]: compose projects, which the control plane plans, brings up and takes down; tasks.
//! - [`build`]: uploaded contexts, builds and their results.
//! - [`connect`]: connections to ports in containers.
//! - [`dashboard`]: turns the dashboard on and off.
//! - [`data`]: where the data of services is, and the order to give it up. [`deleted_volumes`]: the trash.
//! - [`devices`]: the devices, their activity and their holders; sets devices aside.
//! - [`direct_passes`]: has the target of a volume's move fetch the data from its source.
//! - [`distribution`]: brings images to nodes before tasks need them. [`image_copies`]: those that a node holds for others.
//! - [`jobs`]: jobs, the queue's rules, and usage. [`job_images`]: the images that users send for their own jobs.
//! - [`logs`]: finds lines in the logs of containers. [`access_log`]: the requests that the proxies have answered.
//! - [`network`]: problems on this machine that keep containers from the network.
//! - [`node_call`]: asks any node. `data_calls`: the requests about its data.
//! - [`node_reports`]: the condition and the load of a node. [`node_users`]: its user database.
//! - [`notifications`]: the channels to which problems are sent.
//! - [`node_tunnels`]: tests the tunnels between a node and the others.
//! - [`nodes`]: the volumes of all nodes, the tasks that a drain has to move, and the paths that a client wants to mount.
//! - [`sessions`]: interactive sessions. [`node_sessions`]: their activity and files on a node, for which [`input_meter`]
//!   counts what clients send.
//! - [`snapshot`]: saves and restores the whole state of the cluster.
//! - [`volumes`]: copies directories into volumes.
//! - [`run`] and [`exec`]: run a container or a process over one connection, where Docker's clients need several
//!   requests.

pub mod access_log;
pub mod backup_targets;
pub mod backups;
pub mod build;
pub mod connect;
pub mod dashboard;
pub mod data;
mod data_calls;
pub mod deleted_paths;
pub mod deleted_volumes;
pub mod devices;
pub mod direct_passes;
pub mod distribution;
pub mod exec;
pub mod image_copies;
pub mod input_meter;
pub mod job_attendance;
pub mod job_caller;
pub mod job_code;
pub mod job_control;
pub mod job_images;
pub mod jobs;
pub mod logs;
pub mod network;
pub mod node_call;
pub mod node_health;
pub mod node_reports;
pub mod node_sessions;
pub mod node_tunnels;
pub mod node_usage;
pub mod node_users;
pub mod nodes;
pub mod notifications;
pub mod ports;
pub mod projects;
pub mod routes;
pub mod run;
mod session;
pub mod sessions;
pub mod snapshot;
pub mod volume_archives;
pub mod volume_moves;
pub mod volume_steps;
pub mod volumes;
