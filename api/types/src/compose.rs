//! Reads a container's Compose service and replica number from its labels.

use hoist_proto::{clock::Timestamp, label};

use crate::dto::{container::ContainerListEntry, system::EventMessage};

impl ContainerListEntry {
    /// Returns the name without the slash that the API adds.
    pub fn name(&self) -> &str {
        self.names.first().map_or(self.id.as_str(), |name| name.trim_start_matches('/'))
    }

    pub fn service(&self) -> &str {
        self.labels.get(label::SERVICE).map_or("", String::as_str)
    }

    /// Returns the number within the service, which begins at 1.
    pub fn number(&self) -> u32 {
        self.labels.get(label::NUMBER).and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    /// Returns whether the container was created by `compose run`.
    pub fn is_one_off(&self) -> bool {
        self.labels.get(label::ONE_OFF).is_some_and(|text| text.eq_ignore_ascii_case("true"))
    }

    pub fn is_running(&self) -> bool {
        matches!(self.state.as_str(), "running" | "paused" | "restarting")
    }

    /// Returns the name for logs, which does not include the project.
    pub fn log_name(&self, project: &str) -> String {
        let name = self.name();
        name.strip_prefix(project).and_then(|rest| rest.strip_prefix(['-', '_'])).unwrap_or(name).to_owned()
    }
}

impl EventMessage {
    pub fn service(&self) -> &str {
        self.actor.attributes.get(label::SERVICE).map_or("", String::as_str)
    }

    pub fn exit_code(&self) -> Option<i64> {
        self.actor.attributes.get("exitCode").and_then(|text| text.parse().ok())
    }

    pub fn timestamp(&self) -> Timestamp {
        Timestamp::from_nanosecond(i128::from(self.time_nano)).unwrap_or_default()
    }

    /// Returns the container that the event is about, with the fields that the event contains.
    pub fn container(&self) -> ContainerListEntry {
        ContainerListEntry {
            id: self.actor.id.clone(),
            names: self.actor.attributes.get("name").cloned().into_iter().collect(),
            image: self.actor.attributes.get("image").cloned().unwrap_or_default(),
            labels: self.actor.attributes.clone(),
            ..ContainerListEntry::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use hoist_proto::label::{NUMBER, ONE_OFF, SERVICE};

    use super::*;

    #[test]
    fn service_and_number_are_read_from_labels() {
        let web: ContainerListEntry = serde_json::from_value(serde_json::json!({
            "Id": "abc", "Names": ["/demo-web-2"], "State": "exited", "Status": "Exited (3) 2 minutes ago", "ExitCode": 3,
            "Labels": {SERVICE: "web", NUMBER: "2", ONE_OFF: "False"},
        }))
        .unwrap();
        assert_eq!((web.name(), web.service(), web.number()), ("demo-web-2", "web", 2));
        assert_eq!(web.exit_code, Some(3));
        assert_eq!(web.log_name("demo"), "web-2");
        assert!(!web.is_one_off() && !web.is_running());
    }
}
