//! Passes results of builds as contexts to other builds (`target:NAME` of `docker buildx bake`, `service:NAME` of
//! Compose). The client sends them as graphs (LLB). Only graphs that consist of a single image source are supported.

use prost::Message;
use sha2::{Digest, Sha256};

use super::proto::control::{Definition, Input, Op, OpMetadata, SourceOp};

/// The prefix of an image's source.
const IMAGE_SOURCE_PREFIX: &str = "docker-image://";

/// Returns a graph that consists only of a local image, given by its name or id.
pub fn from_image(image: &str) -> Definition {
    let digest = |step: &[u8]| format!("sha256:{}", hoist_toolbox::hex(&Sha256::digest(step)));
    let source = Op { source: Some(SourceOp { identifier: format!("{IMAGE_SOURCE_PREFIX}{image}") }), ..Op::default() };
    let source = source.encode_to_vec();
    let end = Op { inputs: vec![Input { digest: digest(&source), index: 0 }], ..Op::default() }.encode_to_vec();
    let metadata = [&source, &end].map(|step| (digest(step), OpMetadata {}));
    Definition { metadata: metadata.into(), def: vec![source, end] }
}

/// Returns a graph's image, if it consists of nothing else.
pub fn image(graph: &Definition) -> Option<String> {
    let steps: Vec<Op> = graph.def.iter().map(|step| Op::decode(step.as_slice())).collect::<Result<_, _>>().ok()?;
    match steps.as_slice() {
        [Op { inputs: above, source: Some(source) }, Op { source: None, .. }] if above.is_empty() => {
            source.identifier.strip_prefix(IMAGE_SOURCE_PREFIX).map(str::to_owned)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_reference_round_trips_through_llb() {
        let graph = from_image("sha256:12");
        assert_eq!(image(&graph).as_deref(), Some("sha256:12"));
        assert_eq!((graph.def.len(), graph.metadata.len()), (2, 2));
        let other = Op { source: Some(SourceOp { identifier: "git://x".into() }), ..Op::default() };
        let mut git = graph.clone();
        git.def[0] = other.encode_to_vec();
        let mut longer = graph.clone();
        longer.def.push(graph.def[1].clone());
        assert_eq!((image(&git), image(&longer), image(&Definition::default())), (None, None, None));
    }
}
