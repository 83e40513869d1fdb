//! Clusters of real daemons: membership, services, networks and the job queue.
#![allow(clippy::unwrap_used)] // a failure in a helper must fail the test

#[path = "../support/mod.rs"]
mod support;

mod access;
mod archived_jobs;
mod automatic_updates;
mod backups;
mod data;
mod faults;
mod fleet;
mod gpu_lab;
mod history;
mod image_copies;
mod image_distribution;
mod images;
mod job_output;
mod job_users;
mod jobs;
mod lab;
mod local_networks;
mod lost_nodes;
mod membership;
mod morning;
mod network_changes;
mod notifications;
mod operator;
mod overlay;
mod probes;
mod project_files;
mod recovery;
mod registry_outages;
mod releases;
mod reports;
mod reservations;
mod routes;
mod service_updates;
mod services;
mod slurm;
mod slurm_clients;
mod stored_data;
mod swarm_scope;
mod upgrade;
mod volume_moves;
mod volumes;
