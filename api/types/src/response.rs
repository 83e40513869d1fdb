//! Parses the responses of the API.

use serde::de::DeserializeOwned;

use crate::{InvalidRequest, json};

/// Parses the body of a response. Fields that are missing or `null` have Go's zero value, as in Docker's clients.
///
/// # Errors
/// Fails if the body does not match the type, and names the invalid field.
pub fn parse_response<T: DeserializeOwned>(body: &[u8]) -> Result<T, InvalidRequest> {
    // Go writes some empty lists as `null`.
    json::parse(if body.trim_ascii() == b"null" { b"[]" } else { body })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dto::{container, endpoint, image};

    #[test]
    fn missing_or_null_fields_get_zero_values() {
        let read = |json: &str| parse_response::<Vec<container::ContainerListEntry>>(json.as_bytes()).unwrap();
        let found =
            read(r#"[{"Id": "c0ffee", "Names": null, "Labels": null, "Unknown": 1, "Ports": [{"Type": "tcp"}]}]"#);
        assert_eq!((found[0].id.as_str(), found[0].names.len(), found[0].labels.len()), ("c0ffee", 0, 0));
        assert_eq!((found[0].ports[0].private, found[0].ports[0].public), (0, None));
        assert!(read("null").is_empty());
        let pruned = parse_response::<image::ImagePruneResponse>(
            br#"{"ImagesDeleted": [{"Untagged": "a:1"}, {"Deleted": "sha256:1"}]}"#,
        );
        let removed =
            [image::ImageDeleteItem::Untagged("a:1".into()), image::ImageDeleteItem::Deleted("sha256:1".into())];
        assert_eq!(pruned.unwrap().images_deleted, Some(removed.to_vec()));
    }

    #[test]
    fn serialized_responses_round_trip() {
        let manifest = image::ImageManifestSummary {
            id: "sha256:1".into(),
            descriptor: None,
            available: true,
            kind: "image".into(),
            size: image::ManifestSize { content: 1, total: 3 },
            image_data: Some(image::ManifestImage {
                platform: hoist_oci::Platform::new("linux", "arm64"),
                containers: vec!["c".into()],
                size: image::UnpackedSize { unpacked: 2 },
            }),
        };
        let summary =
            image::ImageListEntry { id: "sha256:2".into(), manifests: Some(vec![manifest]), ..Default::default() };
        let written = serde_json::to_vec(&[&summary]).unwrap();
        assert_eq!(parse_response::<Vec<image::ImageListEntry>>(&written).unwrap(), [summary]);
        let mut container = container::ContainerInspectResponse { id: "c".into(), ..Default::default() };
        container.config.tty = true;
        container.network_settings.legacy.gateway = "10.0.0.1".into();
        let ports = &mut container.network_settings.ports;
        ports.insert(
            "80/tcp".into(),
            Some(vec![endpoint::PortBinding { host_port: "8080".into(), ..Default::default() }]),
        );
        let written = serde_json::to_vec(&container).unwrap();
        assert_eq!(parse_response::<container::ContainerInspectResponse>(&written).unwrap(), container);
    }

    #[test]
    fn type_mismatch_error_names_the_field() {
        let error = parse_response::<container::ContainerWaitResponse>(br#"{"StatusCode": "three"}"#).unwrap_err();
        assert!(error.message.contains("StatusCode"), "{error}");
    }
}
