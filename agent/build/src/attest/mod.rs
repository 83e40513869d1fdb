//! Attestations about an image: how it was made (provenance, SLSA) and what it contains (a bill of materials, SPDX).
//! Each is a predicate; the in-toto statement around it is added where the image's digest is known.

mod packages;
mod provenance;
mod sbom;

use std::sync::Arc;

use hoist_oci::{Attestation, Platform};

use crate::solve::{GraphSolver, LayeredTree};
use crate::{BuildBackend, BuildError};

/// Creates the requested attestations for one platform's result.
pub(crate) async fn make<W: BuildBackend>(
    solve: &Arc<GraphSolver<W>>,
    tree: &LayeredTree,
    platform: &Platform,
    begun: i64,
) -> Result<Vec<Attestation>, BuildError> {
    let wanted = &solve.request.attestations;
    let mut made = Vec::new();
    if wanted.sbom {
        made.push(sbom::make(solve, tree).await?);
    }
    if let Some(how) = &wanted.provenance {
        made.push(provenance::make(solve, how, platform, begun));
    }
    Ok(made)
}

/// Formats a time in seconds as RFC 3339.
fn format_rfc3339(seconds: i64) -> String {
    hoist_proto::clock::Timestamp::from_second(seconds).map_or_else(|_| String::new(), |moment| moment.to_string())
}
