//! Finds the name, project and node of what a request changes. That has to happen before the request removes it.

use std::sync::Arc;

use axum::{
    RequestExt,
    extract::{Query, RawPathParams, Request},
};
use hoist_link::access::without_token;
use hoist_manager::chronicle;
use hoist_proto::{
    label,
    spec::{Availability, Config, Node, Role, Secret, Service, ServiceMode, Task, repository_project},
};
use hoist_store::{Record, Tables};
use hoist_timeline::{Entry, EntryKind, LogPointer};
use hoist_toolbox::json;
use serde_json::Value;

use super::actions::{Action, Object};
use crate::{ApiState, access, body, client_identity::ClientIdentity, error::ApiError};

/// The parameters and fields in which a request names its object, if its path does not.
const NAME_KEYS: [&str; 9] = ["name", "Name", "container", "fromImage", "repo", "image", "source", "project", "user"];
/// A shorter text is taken for a name, and not for the beginning of an id.
const MIN_ID_PREFIX: usize = 4;

/// A request as the timeline shows it.
pub(super) struct RequestedChange {
    pub(super) action: Action,
    /// Lacks what has happened.
    pub(super) entry: Entry,
    /// Whether the work goes on if the client leaves, as that of `stack deploy` does.
    pub(super) outlasts_client: bool,
    name: String,
    before: Option<RecordBefore>,
}

/// A record whose update is described by comparing it with the result.
enum RecordBefore {
    Node(Box<Node>),
    Service(Arc<Service>),
}

impl RequestedChange {
    /// Describes a request, and returns it for its handler.
    pub(super) async fn read(
        state: &ApiState,
        mut action: Action,
        peer: &ClientIdentity,
        mut request: Request,
    ) -> Result<(Self, Request), ApiError> {
        let Query(query) = Query::<Value>::try_from_uri(request.uri()).unwrap_or_default();
        let in_path = name_in_path(&mut request, &action).await;

        let mut fields = Value::Null;
        if has_telling_body(&action) {
            let (head, content) = request.into_parts();
            let bytes = body::read(content).await?;
            fields = json::from_slice(&bytes).unwrap_or_default();
            request = Request::from_parts(head, bytes.into());
        }

        let elsewhere = [&query, &fields["spec"], &fields].into_iter().find_map(name_among);
        let mut name = in_path.or(elsewhere).unwrap_or_default();
        if action.object == Object::Network && action.verb != "create" {
            name = state.engine.networks().inspect(&name).await.map_or(name, |network| network.spec.name);
        }
        add_details(&mut action, &query, &fields);

        let name = without_token(&name).to_owned();
        let entry = Entry {
            project: access::project_of_request(request.extensions()),
            ..peer.sign(Entry::new(state.now(), action.kind, "", ""))
        };
        let outlasts_client = action.object == Object::Project && query["interruptible"].is_null();
        let mut change = Self { action, entry, outlasts_client, name, before: None };
        change.look_up(state);
        Ok((change, request))
    }

    /// Adds what is only known once the request has succeeded.
    pub(super) fn complete(&mut self, state: &ApiState, answer: &Value) {
        let created = match (self.action.object, self.action.verb.as_str()) {
            (_, "crons") => answer.as_str().map(str::to_owned),
            (Object::Job, "jobs") => answer["number"].as_u64().map(|number| number.to_string()),
            (Object::Container | Object::Service | Object::Volume, "create") => {
                ["Id", "ID", "Name"].into_iter().find_map(|key| answer[key].as_str()).map(str::to_owned)
            }
            _ => None,
        };
        // The answer also has the token itself.
        if let Some(id) = answer["id"].as_str().filter(|_| self.action.verb == "tokens") {
            self.action.participle = format!("created with the id {id}");
        }
        if let Some(name) = created {
            self.name = name;
            return self.look_up(state);
        }

        let Some((before, control)) = self.before.as_ref().zip(state.member.control()) else { return };
        let update = control.store().view(|tables| match before {
            RecordBefore::Node(node) => node_update(node, tables.nodes().get(&node.id)?),
            RecordBefore::Service(service) => service_update(service, tables.services().get(&service.id)?),
        });
        if let Some((kind, participle)) = update {
            self.entry.kind = kind;
            self.action.participle = participle;
        }
    }

    fn look_up(&mut self, state: &ApiState) {
        let found = if self.name.is_empty() { None } else { self.find(state) };
        let found = found.unwrap_or_else(|| self.named(&self.name));
        let Entry { time, user, token, address, project, .. } = self.entry.clone();
        self.entry = Entry { time, user, token, address, project: found.project.clone().or(project), ..found };

        let is_local = matches!(self.action.object, Object::Image | Object::Volume)
            || matches!(self.action.verb.as_str(), "prune" | "init" | "join" | "leave" | "unlock");
        if is_local {
            self.entry.node = Some(state.facts().host_name.clone());
        }
    }

    fn named(&self, name: &str) -> Entry {
        let subject = format!("{} {name}", self.action.object.noun());
        Entry::new(self.entry.time, self.action.kind, subject.trim_end(), "")
    }

    fn find(&mut self, state: &ApiState) -> Option<Entry> {
        let name = self.name.as_str();
        let in_tables = |find: &dyn Fn(&Tables) -> Option<Entry>| state.member.control()?.store().view(find);

        match self.action.object {
            Object::Container => state.engine.entry_about(name, self.action.kind, "").or_else(|| {
                in_tables(&|tables| {
                    let task = task_named(tables, name)?;
                    Some(chronicle::about_task(tables, task, self.named(&task.name)))
                })
            }),
            Object::Service => {
                let service = state.member.control()?.service(name).ok()?;
                let entry = chronicle::about_service(&service, self.named(&service.spec.name));
                self.before = Some(RecordBefore::Service(service));
                Some(entry)
            }
            Object::Node => {
                let node = state.member.control()?.node(name).ok()?;
                let entry = self.named(node.display_name()).on_node(node.display_name());
                self.before = Some(RecordBefore::Node(Box::new(node)));
                Some(entry)
            }
            Object::Network => {
                let network = state.member.control()?.network(name).ok()?;
                Some(Entry { project: network.project.clone(), ..self.named(&network.spec.name) })
            }
            Object::Volume => {
                let volume = state.engine.volumes().inspect(name).ok()?;
                Some(Entry { project: volume.labels.get(label::PROJECT).cloned(), ..self.named(name) })
            }
            Object::Workflow(_) => {
                in_tables(&|tables| Some(self.named(name).in_project(chronicle::project_of(tables, name)?)))
            }
            Object::Job => {
                let by_id = in_tables(&|tables| Some(self.named(&tables.jobs().get(&name.parse().ok()?)?.label())));
                let log = LogPointer { job: Some(name.to_owned()), ..LogPointer::default() };
                Some(by_id.unwrap_or_else(|| self.named(name)).with_log(log))
            }
            Object::Project => Some(self.named(name).in_project(name)),
            Object::Secret => in_tables(&|tables| Some(self.named(&by_name_or_id::<Secret>(tables, name)?.name))),
            Object::Config => in_tables(&|tables| Some(self.named(&by_name_or_id::<Config>(tables, name)?.name))),
            Object::PushedImage => {
                let name = match name.rsplit_once("/manifests/") {
                    Some((repository, digest)) if digest.contains(':') => format!("{repository}@{digest}"),
                    Some((repository, tag)) => format!("{repository}:{tag}"),
                    None => name.to_owned(),
                };
                Some(self.named(&name).in_project(repository_project(&name)))
            }
            Object::Image | Object::Other(_) => None,
        }
    }
}

async fn name_in_path(request: &mut Request, action: &Action) -> Option<String> {
    let parameters = request.extract_parts::<RawPathParams>().await.ok()?;
    let (_, name) = parameters.iter().next()?;
    Some(name.strip_suffix(&format!("/{}", action.verb)).unwrap_or(name).to_owned())
}

fn name_among(fields: &Value) -> Option<String> {
    NAME_KEYS.into_iter().find_map(|key| fields[key].as_str().filter(|name| !name.is_empty())).map(str::to_owned)
}

/// Whether the body is a little JSON that says what is changed. Other bodies may be archives of any size.
fn has_telling_body(action: &Action) -> bool {
    let verb = action.verb.as_str();
    match action.object {
        Object::Project => matches!(verb, "down" | "rm" | "scale" | "start" | "stop"),
        Object::Network | Object::Secret | Object::Config | Object::Service => verb == "create",
        _ => matches!(verb, "exec" | "sessions" | "users" | "forget" | "distribute" | "tokens"),
    }
}

/// Adds the options that change the meaning of a request.
fn add_details(action: &mut Action, query: &Value, fields: &Value) {
    if query["fromSrc"].is_string() {
        action.participle = "imported".to_owned();
    }
    if query["rollback"] == "previous" {
        action.participle = "told to roll back".to_owned();
    }
    if let Some(signal) = query["signal"].as_str().filter(|signal| action.verb == "kill" && !signal.ends_with("KILL")) {
        action.participle = format!("sent the signal {signal}");
    }
    if let Some(name) = query["name"].as_str().filter(|_| action.verb == "rename") {
        action.participle = format!("renamed to {name}");
    }
    if action.object != Object::Project {
        return;
    }

    let services = fields["services"].as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned);
    let counts = fields["scale"].as_object().into_iter().flatten().map(|(name, count)| format!("{name} to {count}"));
    let volumes = (fields["volumes"] == true).then(|| "with volumes".to_owned());
    let details: Vec<String> = services.chain(counts).chain(volumes).collect();
    if !details.is_empty() {
        action.participle = format!("{} ({})", action.participle, details.join(", "));
    }
}

fn is_id(id: &str, text: &str) -> bool {
    text.len() >= MIN_ID_PREFIX && id.starts_with(text)
}

fn by_name_or_id<'t, T: Record>(tables: &'t Tables, text: &str) -> Option<&'t Arc<T>> {
    let table = tables.of::<T>();
    table.named(text).or_else(|| table.iter().find(|record| is_id(&record.id().to_string(), text)))
}

fn task_named<'t>(tables: &'t Tables, text: &str) -> Option<&'t Arc<Task>> {
    let is_meant = |task: &&Arc<Task>| {
        let container = task.status.container_id.as_deref();
        container.is_some_and(|id| task.name == text || is_id(id, text) || is_id(task.id.as_str(), text))
    };
    tables.tasks().iter().filter(is_meant).max_by_key(|task| task.meta.created)
}

fn node_update(before: &Node, after: &Node) -> Option<(EntryKind, String)> {
    let availability = match after.spec.availability {
        Availability::Active => "made active",
        Availability::Pause => "paused",
        Availability::Drain => "drained",
    };
    let role = if after.spec.role == Role::Manager { "promoted" } else { "demoted" };
    let changes = [
        (before.spec.availability != after.spec.availability).then_some(availability),
        (before.spec.role != after.spec.role).then_some(role),
        (before.spec.labels != after.spec.labels).then_some("given other labels"),
    ];

    let changes: Vec<&str> = changes.into_iter().flatten().collect();
    (!changes.is_empty()).then(|| (EntryKind::Node, changes.join(" and ")))
}

fn service_update(before: &Service, after: &Service) -> Option<(EntryKind, String)> {
    match (before.spec.mode, after.spec.mode) {
        (ServiceMode::Replicated { replicas: from }, ServiceMode::Replicated { replicas: to })
            if from != to && before.spec_hash == after.spec_hash =>
        {
            Some((EntryKind::Scale, format!("scaled from {from} to {to}")))
        }
        _ => None,
    }
}
