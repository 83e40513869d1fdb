//! Removes from an answer the other projects and, for the role `view`, what may hold a secret.
//!
//! Lists name the fields that stay, so a new one is not shown until someone adds it here.

use std::sync::Arc;

use axum::{body::Body, http::header, response::Response};
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use hoist_manager::chronicle::without_output;
use hoist_proto::{
    label,
    spec::{ProjectRole, UserRights},
};
use hoist_toolbox::json;
use serde_json::Value;

use super::right::Filter;
use crate::{ApiState, error::ApiError};

const MAX_ANSWER_BYTES: usize = 256 << 20;

/// The paths of fields, with `/` between their keys and spaces between paths. Arrays do not count as a level. `LABELS`
/// stands for the keys of Hoist's and Compose's own labels.
type Fields = &'static str;

const INFO: Fields = "Name OSType Architecture ServerVersion SystemTime NCPU MemTotal \
    Swarm/NodeID Swarm/NodeAddr Swarm/LocalNodeState Swarm/ControlAvailable Swarm/Nodes Swarm/Managers";
const LISTED_CONTAINER: Fields = "Id Names Image ImageID Created Ports State Status Health ExitCode Node Elsewhere Replaced \
    Unreachable Unconfirmed LastKnown SizeRw SizeRootFs Mounts NetworkSettings HostConfig/NetworkMode Labels/LABELS";
const CONTAINER: Fields = "Id Name Created Image Platform Driver RestartCount Mounts NetworkSettings State/Status \
    State/Running State/Paused State/Restarting State/OOMKilled State/Dead State/ExitCode State/StartedAt State/FinishedAt \
    State/Health/Status State/Health/FailingStreak Config/Image Config/Tty Config/ExposedPorts Config/Labels/LABELS \
    HostConfig/RestartPolicy HostConfig/LogConfig/Type HostConfig/NetworkMode HostConfig/Memory HostConfig/NanoCpus";
const EVENT: Fields = "Type Action status id scope time timeNano Actor/ID Actor/Attributes/LABELS Actor/Attributes/name \
    Actor/Attributes/image Actor/Attributes/exitCode Actor/Attributes/signal Actor/Attributes/reason";
const IMAGE: Fields = "Id RepoDigests Created Size Os Architecture Variant Metadata";
const VOLUME: Fields = "Name Driver Scope CreatedAt Mountpoint Node UsageData Labels/LABELS";
const NETWORK: Fields = "Name Id Created Scope Driver EnableIPv4 EnableIPv6 IPAM Internal Attachable Labels/LABELS";
const REVISION: Fields = "number created cause changes images outcome commit author";
const SERVICE: Fields = "id meta spec_hash virtual_ips mesh update/state update/started update/completed spec/name \
    spec/labels/LABELS spec/compose spec/mode spec/lifecycle spec/depends_on spec/autoscale spec/sleep_after \
    spec/task/container/image spec/task/container/ports spec/task/container/tty spec/task/container/logging/driver \
    spec/task/container/labels/LABELS";
const TASK: Fields = "id meta service service_name project slot node name spec_hash desired restarts addresses devices \
    revision spec/container/image spec/container/labels/LABELS status/state status/at status/message status/container_id \
    status/image_id status/exit_code status/health status/running_since status/restart_count status/addresses status/ports";
const RECORDED_OBJECT: Fields = "id meta project key external removing nodes spec/name spec/driver spec/labels/LABELS";

fn is_own_label(key: &str) -> bool {
    key.starts_with("com.docker.compose.")
        || key.starts_with("hoist.task.")
        || [label::STACK, label::TASK_SERVICE, label::PRE_START_OF, label::REVISION].contains(&key)
}

/// Removes all other fields.
fn keep(value: &mut Value, fields: Fields) {
    keep_paths(value, &fields.split_whitespace().collect::<Vec<_>>());
}

fn keep_paths(value: &mut Value, paths: &[&str]) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| keep_paths(item, paths)),
        Value::Object(fields) => fields.retain(|key, inner| {
            let below: Vec<&str> =
                paths.iter().filter_map(|path| path.strip_prefix(key.as_str())?.strip_prefix('/')).collect();
            let is_whole = paths.contains(&key.as_str()) || paths.contains(&"LABELS") && is_own_label(key);
            if !is_whole {
                keep_paths(inner, &below);
            }
            is_whole || !below.is_empty()
        }),
        _ => {}
    }
}

fn items(list: &mut Value) -> impl Iterator<Item = &mut Value> {
    list.as_array_mut().into_iter().flatten()
}

fn retain(list: &mut Value, stays: impl FnMut(&mut Value) -> bool) {
    match list.as_array_mut() {
        Some(items) => items.retain_mut(stays),
        None => *list = Value::Null,
    }
}

/// What one user may see of one answer.
struct Viewer {
    state: ApiState,
    rights: Arc<UserRights>,
    /// The project that the request is about, if it is about one.
    project: Option<String>,
}

impl Viewer {
    fn may_view(&self, project: &Value) -> bool {
        self.rights.may_in(ProjectRole::View, project.as_str())
    }

    /// Leaves an object of a project whole for those who deploy it, and returns whether it is shown at all.
    fn reduce(&self, object: &mut Value, project: Option<&str>, fields: Fields) -> bool {
        if !self.rights.may_in(ProjectRole::Deploy, project) {
            keep(object, fields);
        }
        self.rights.may_in(ProjectRole::View, project)
    }

    /// Like [`Self::reduce`], for an object whose labels name its project.
    fn reduce_labelled(&self, object: &mut Value, fields: Fields) -> bool {
        let project = object["Labels"][label::PROJECT].as_str().map(str::to_owned);
        self.reduce(object, project.as_deref(), fields)
    }

    fn may_view_service(&self, name: &Value) -> bool {
        let service = name
            .as_str()
            .zip(self.state.member.control())
            .and_then(|(name, control)| control.store().view(|tables| tables.services().named(name).cloned()));
        let origin = service.as_ref().and_then(|service| service.spec.compose.as_ref());
        self.rights.may_in(ProjectRole::View, origin.map(|origin| origin.project.as_str()))
    }

    /// Changes an answer or a line of one, and returns whether it is sent.
    fn filter(&self, filter: Filter, answer: &mut Value) -> bool {
        let project = self.project.as_deref();
        let only_views = !self.rights.may_in(ProjectRole::Deploy, project);

        match filter {
            Filter::None => {}
            Filter::Info => keep(answer, INFO),
            Filter::Image => keep(answer, IMAGE),
            // These may have the password of a file server, and the containers of others.
            Filter::Volume => keep(answer, VOLUME),
            Filter::Network => keep(answer, NETWORK),
            Filter::Volumes => {
                keep(answer, "Volumes Warnings");
                retain(&mut answer["Volumes"], |volume| self.reduce_labelled(volume, VOLUME));
                keep(&mut answer["Volumes"], VOLUME);
            }
            Filter::Networks => {
                retain(answer, |network| self.reduce_labelled(network, NETWORK));
                keep(answer, NETWORK);
            }
            Filter::Containers => retain(answer, |container| {
                is_of_compose(&container["Labels"]) && self.reduce_labelled(container, LISTED_CONTAINER)
            }),
            Filter::ProjectContainers => {
                retain(&mut answer["Containers"], |container| self.reduce(container, project, LISTED_CONTAINER))
            }
            Filter::Container => return self.reduce(answer, project, CONTAINER),
            Filter::Events => {
                let attributes = &answer["Actor"]["Attributes"];
                let project =
                    attributes[label::PROJECT].as_str().filter(|_| is_of_compose(attributes)).map(str::to_owned);
                return answer["Type"] == "container" && self.event(answer, project.as_deref());
            }
            Filter::ProjectEvents => return answer["Type"] == "node" || self.event(answer, project),
            Filter::Projects => retain(answer, |summary| self.may_view(&summary["name"])),
            Filter::Project if only_views => reduce_records(answer),
            Filter::Project => remove_logins(answer),
            Filter::Revisions if only_views => items(answer).for_each(reduce_revision),
            Filter::Revisions => {}
            Filter::Routes => retain(answer, |route| self.may_view_service(&route["service"])),
            Filter::AccessLog => {
                return answer["warning"].is_string() || self.may_view_service(&answer["request"]["service"]);
            }
        }
        true
    }

    fn event(&self, event: &mut Value, project: Option<&str>) -> bool {
        if !self.rights.may_in(ProjectRole::Deploy, project) {
            // As in `exec_start: COMMAND`.
            for key in ["Action", "status"] {
                if let Some((action, _)) =
                    event[key].as_str().filter(|text| text.starts_with("exec_")).and_then(|text| text.split_once(':'))
                {
                    event[key] = action.to_owned().into();
                }
            }
        }
        self.reduce(event, project, EVENT)
    }

    /// Returns the line as it is sent; empty if it is not.
    fn line(&self, filter: Filter, line: &[u8]) -> Vec<u8> {
        // Blank lines keep a connection alive, and a record separator may come first.
        let start = line.iter().position(|byte| *byte == b'{').unwrap_or(line.len());
        if line.trim_ascii().is_empty() {
            return line.to_vec();
        }

        let Ok(mut value) = json::from_slice::<Value>(&line[start..]) else { return Vec::new() };
        if self.filter(filter, &mut value) {
            [&line[..start], value.to_string().as_bytes(), b"\n"].concat()
        } else {
            Vec::new()
        }
    }
}

/// A container that an admin has started by hand has the project's label too, if its image was built for that.
fn is_of_compose(labels: &Value) -> bool {
    labels[label::ONE_OFF].is_string()
}

fn reduce_records(detail: &mut Value) {
    for task in items(&mut detail["tasks"]) {
        let error = task["status"]["error"].as_str().map(without_output);
        keep(task, TASK);
        task["status"]["error"] = error.into();
    }
    for service in items(&mut detail["services"]) {
        keep(service, SERVICE);
        if service["update"].is_object() {
            service["update"]["message"] = "".into();
        }
    }

    keep(&mut detail["networks"], RECORDED_OBJECT);
    keep(&mut detail["volumes"], RECORDED_OBJECT);
    keep(detail, "summary services tasks networks volumes");
}

/// They may be an admin's.
fn remove_logins(detail: &mut Value) {
    for spec in items(&mut detail["tasks"]).filter_map(|task| task.get_mut("spec")?.as_object_mut()) {
        spec.remove("registry_auth");
    }
}

fn reduce_revision(revision: &mut Value) {
    let reason = revision["reason"].as_str().map(without_output);
    keep(revision, REVISION);
    revision["reason"] = reason.into();
}

pub(super) async fn apply(
    state: &ApiState,
    rights: Arc<UserRights>,
    filter: Filter,
    project: Option<String>,
    response: Response,
) -> Result<Response, ApiError> {
    if filter == Filter::None || !response.status().is_success() {
        return Ok(response);
    }

    let viewer = Viewer { state: state.clone(), rights, project };
    let (mut head, body) = response.into_parts();
    head.headers.remove(header::CONTENT_LENGTH);
    if matches!(filter, Filter::Events | Filter::ProjectEvents | Filter::AccessLog) {
        return Ok(Response::from_parts(head, filter_lines(viewer, filter, body)));
    }

    let unreadable = |error: &dyn std::fmt::Display| {
        ApiError::internal(format!("cannot read the answer in order to filter it: {error}"))
    };
    let bytes = axum::body::to_bytes(body, MAX_ANSWER_BYTES).await.map_err(|error| unreadable(&error))?;
    let mut answer: Value = json::from_slice(&bytes).map_err(|error| unreadable(&error))?;
    if !viewer.filter(filter, &mut answer) {
        answer = Value::Null;
    }
    Ok(Response::from_parts(head, answer.to_string().into()))
}

fn filter_lines(viewer: Viewer, filter: Filter, body: Body) -> Body {
    let mut pending = BytesMut::new();
    let filtered = body.into_data_stream().map(move |chunk| {
        let chunk = chunk?;
        if pending.is_empty() && chunk.trim_ascii().is_empty() {
            return Ok(chunk);
        }

        pending.extend_from_slice(&chunk);
        let complete = pending.split_to(pending.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1));
        let lines = complete.split_inclusive(|byte| *byte == b'\n').flat_map(|line| viewer.line(filter, line));
        Ok::<_, axum::Error>(Bytes::from_iter(lines))
    });
    Body::from_stream(filtered)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_listed_fields_stay() {
        let labels = json!({label::PROJECT: "shop", "password": "x"});
        let mut value = json!([{"Id": 1, "New": 2, "Config": {"Env": ["A=b"], "Tty": true, "Labels": labels}}]);
        keep(&mut value, "Id Config/Tty Config/Labels/LABELS");

        assert_eq!(value, json!([{"Id": 1, "Config": {"Tty": true, "Labels": {label::PROJECT: "shop"}}}]));
    }
}
