//! Gives a manager an identity from its own log, which has its record and the cluster's root key.

use std::{net::SocketAddr, path::Path};

use hoist_link::NodeKey;
use hoist_manager::ClusterBackup;
use hoist_proto::{protocol::Protocol, spec::Node};
use hoist_toolbox::damage;

use super::{Member, MemberError, file::NodeFile, renew, running::dir};

/// Returns the state in the log of this manager, which must not run, and its own record.
pub(super) fn read_own_log(member: &Member) -> Result<Option<(ClusterBackup, Node)>, MemberError> {
    let key = member.inner.lock.log_key()?;
    Ok(ClusterBackup::of_log(&dir(member), key.as_ref(), member.inner.parts.clock.clone())?)
}

/// Returns whether a restore has got as far as writing the log. Releases before 0.7 could leave its mark behind.
pub(super) fn has_own_log(member: &Member) -> bool {
    matches!(read_own_log(member), Ok(Some(_)) | Err(MemberError::Locked | MemberError::WrongKey))
}

pub(super) fn raise_generation(member: &Member, state: &mut ClusterBackup) {
    // An earlier release, to which this cluster may go back, would lock out the nodes that know the generation.
    if member.inner.parts.protocol >= Protocol::GENERATIONS {
        state.raise_generation();
    }
}

pub(super) fn certify_for_next_generation(member: &Member) -> Result<(), MemberError> {
    let Some((mut state, own)) = read_own_log(member)? else { return Ok(()) };
    raise_generation(member, &mut state);
    certify(member, &state, &own)
}

fn certify(member: &Member, state: &ClusterBackup, own: &Node) -> Result<(), MemberError> {
    let key = NodeKey::generate()?;
    let certificate = state.issue(&own.id, &key.request()?)?;
    renew::take(member, key, &certificate, &dir(member)).map(drop)
}

/// Returns whether there was a log to repair the damaged file from.
pub(super) fn from_log(member: &Member, damaged: &Path) -> Result<bool, MemberError> {
    let Some((state, own)) = read_own_log(member)? else { return Ok(false) };
    hoist_agent::set_node_id(&member.inner.parts.data_root, &own.id)?;

    match NodeFile::load(&dir(member)) {
        Ok(None) => {}
        Ok(Some(_)) => certify(member, &state, &own)?,
        Err(_) => {
            let is_local = super::moved::is_local(&own.address);
            let port = own.address.parse().map_or(super::DEFAULT_CLUSTER_PORT, |address: SocketAddr| address.port());
            let file = NodeFile {
                // It is not known whether the node was meant to listen on other addresses too.
                listen: if is_local { own.address.clone() } else { format!("0.0.0.0:{port}") },
                advertise: own.address,
                data_address: own.data_address,
                raft_id: own.raft.map(|raft| raft.id),
                managers: state.managers().into_iter().map(Into::into).collect(),
                ..NodeFile::default()
            };
            file.save(&dir(member))?;
        }
    }

    damage::report(damaged, "it was made again from the cluster's log");
    Ok(true)
}
