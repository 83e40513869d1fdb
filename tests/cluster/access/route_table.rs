//! Every route of the API, asked about a project by those who may do little or nothing with it.

use std::{collections::BTreeSet, fmt::Write, fs};

use super::{ENDPOINT, Holder, IDLE, Team};
use crate::support::wait_until;

/// Everything that only `deploy` may read has the word `CANARY`.
const BILLING_YAML: &str = "
services:
  api:
    build: {context: ., args: {ARGUMENT: CANARY}}
    init: true
    command: sh -c 'echo started; true CANARY; exec httpd -f'
    environment: {PASSWORD: CANARY}
    labels: {note: CANARY}
    healthcheck: {test: echo CANARY, interval: 1s}
    post_start: [{command: 'true CANARY'}]
    secrets: [key]
    configs: [settings]
    volumes: ['ledger:/ledger']
    x-hoist-route: {host: billing.localhost, port: 80, headers: {request: {X-Key: CANARY}}}
secrets: {key: {file: ./key}}
configs: {settings: {content: CANARY}}
volumes: {ledger: {labels: {note: CANARY}}}
networks: {default: {labels: {note: CANARY}}}
";

/// What anyone with a role may ask for, as the answer leaves out the other projects.
const LISTS: &str = "
GET /_ping
GET /containers/json
GET /events
GET /hoist/v1/access
GET /hoist/v1/backup-jobs
GET /hoist/v1/backups
GET /hoist/v1/deleted-volumes
GET /hoist/v1/network/warnings
GET /hoist/v1/projects
GET /hoist/v1/registry/images
GET /hoist/v1/routes
GET /hoist/v1/routes/authority
GET /hoist/v1/routes/logs
GET /hoist/v1/timeline
GET /hoist/v1/volumes
GET /info
GET /networks
GET /networks/
GET /v2/
GET /version
GET /volumes";

const VIEWS: &str = "
GET /containers/{id}/json
GET /containers/{id}/logs
GET /containers/{id}/stats
POST /containers/{id}/wait
GET /hoist/v1/containers/{id}/image
GET /hoist/v1/logs/history
GET /hoist/v1/projects/{name}
GET /hoist/v1/projects/{name}/containers
GET /hoist/v1/projects/{name}/containers/events
GET /hoist/v1/projects/{name}/data
GET /hoist/v1/projects/{name}/revisions
GET /networks/{id}
GET /volumes/{name}";

struct Probe {
    /// The method, and the path as the table has it.
    route: String,
    url: String,
    /// The name or the id that stands for the object.
    name: String,
}

struct Answer<'a> {
    probe: &'a Probe,
    status: u16,
    body: String,
}

/// Returns an object's name, its id and a prefix of that.
fn ways_to_name(team: &Team, name: &str, id_command: &str) -> Vec<String> {
    let id = team.m1(id_command).ok().lines().next().unwrap().to_owned();
    vec![name.to_owned(), id[..8].to_owned(), id]
}

fn probes(team: &Team, exec: &str) -> Vec<Probe> {
    let container = ways_to_name(team, "billing-api-1", "inspect -f {{.Id}} billing-api-1");
    let network = ways_to_name(team, "billing_default", "network inspect -f {{.Id}} billing_default");
    let service = ways_to_name(team, "billing_api", "service inspect -f {{.ID}} billing_api");
    let task = ways_to_name(team, "billing-api-1", "service ps -q --no-trunc billing_api");
    let texts = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();

    let names_in = |path: &str| match path.trim_start_matches("/hoist/v1").split('/').nth(1).unwrap() {
        "containers" | "exec" if !path.starts_with("/exec") => container.clone(),
        "exec" => texts(&[exec]),
        "networks" => network.clone(),
        "services" => service.clone(),
        "tasks" => task.clone(),
        "secrets" => texts(&["billing_key"]),
        "configs" => texts(&["billing_settings"]),
        "volumes" | "deleted-volumes" | "backups" => texts(&["billing_ledger"]),
        "images" => texts(&["billing-api/json", "hoist.invalid/project-billing/billing-api/json"]),
        "v2" => texts(&["billing/api/tags/list", "billing/api/blobs/uploads/"]),
        _ => texts(&["billing"]),
    };

    let mut probes = Vec::new();
    for path in hoist_api::route_paths() {
        let mut names = names_in(path);
        names.truncate(if path.contains('{') || path.ends_with("/exec") { usize::MAX } else { 1 });

        for name in names {
            let parts: Vec<&str> =
                path.split('/').map(|part| if part.starts_with('{') { &name } else { part }).collect();
            let url = format!("https://{ENDPOINT}{}?project=billing&all=1&stdout=1&since=1&force=1", parts.join("/"));
            let probe = |method| Probe { route: format!("{method} {path}"), url: url.clone(), name: name.clone() };
            probes.extend(["GET", "POST", "PUT", "DELETE"].map(probe));
        }
    }
    probes
}

/// Sends all requests. A stream is read for a moment.
fn ask<'a>(holder: &Holder<'_>, probes: &'a [Probe]) -> Vec<Answer<'a>> {
    let mut config = String::new();
    for (number, Probe { route, url, name }) in probes.iter().enumerate() {
        let (method, path) = route.split_once(' ').unwrap();
        let is_stream = ["/events", "/stats", "/wait"].iter().any(|end| path.ends_with(end));
        let login = if holder.token.is_empty() { String::new() } else { format!("oauth2-bearer = {}", holder.token) };
        let body = format!(r#"{{\"container\": \"{name}\", \"Name\": \"{name}\", \"Cmd\": [\"env\"], \"keep\": 0}}"#);

        writeln!(config, "next\nurl = \"{url}\"\nrequest = {method}\n{login}\ninsecure\npath-as-is").unwrap();
        writeln!(config, "header = hoist-project:billing\nheader = content-type:application/json").unwrap();
        writeln!(config, "max-time = {}\noutput = answers/{number}", if is_stream { 5 } else { 60 }).unwrap();
        writeln!(config, "write-out = \"{number} %{{http_code}}\\n\"").unwrap();
        if method != "GET" {
            writeln!(config, "data = \"{body}\"").unwrap();
        }
    }
    holder.write("requests", config.trim_start_matches("next\n"));

    let statuses =
        holder.sh("mkdir answers; curl -s --parallel --parallel-immediate --parallel-max 16 -K requests").stdout;
    let answer = |line: &str| {
        let (number, status) = line.split_once(' ').unwrap();
        let body = fs::read(holder.directory.join("answers").join(number)).unwrap_or_default();
        let probe = &probes[number.parse::<usize>().unwrap()];
        Answer { probe, status: status.parse().unwrap(), body: String::from_utf8_lossy(&body).into_owned() }
    };

    let answers: Vec<Answer<'_>> = statuses.lines().map(answer).collect();
    assert_eq!(answers.len(), probes.len());
    for Answer { probe, body, .. } in &answers {
        assert!(!body.contains("CANARY"), "{} shows a secret:\n{body}", probe.route);
    }
    answers
}

/// Returns the routes that have not refused a request.
fn open_routes<'a>(answers: &[Answer<'a>]) -> BTreeSet<&'a str> {
    // A backup of a volume that does not exist has another status.
    let is_refusal =
        |answer: &&Answer<'_>| matches!(answer.status, 401 | 403 | 404 | 429) || answer.body.contains("no such volume");
    answers.iter().filter(|answer| !is_refusal(answer)).map(|answer| answer.probe.route.as_str()).collect()
}

fn routes_in(lists: &[&'static str]) -> BTreeSet<&'static str> {
    lists.iter().flat_map(|list| list.trim().lines()).collect()
}

#[test]
fn nothing_beyond_a_role_is_shown_or_changed() {
    let team = Team::new(1, 0);
    let mut expired = team.user("boss", "expired");
    expired.token = team.m1("token create boss --expires 1s").ok().trim().to_owned();
    let anonymous = Holder { token: String::new(), ..team.user("boss", "anonymous") };

    team.set_rules(&super::RULES.replace("billing: {", "billing: {view: [support], "));
    team.m1("backup target add offsite $PWD/offsite").ok();
    let bea = team.user("bea", "billing");
    bea.write("Dockerfile", "FROM busybox\nARG ARGUMENT\nENV BUILT=CANARY\n");
    bea.write("key", "CANARY");
    bea.up(&BILLING_YAML.replace("PASSWORD: ", "PASSWORD: old-").replace("true CANARY", "true old-CANARY")).ok();
    bea.up(BILLING_YAML).ok();
    bea.hoist("compose exec -T api true CANARY").ok();
    let ci = team.user("ci", "shop");
    ci.up(&format!("services: {{web: {{{IDLE}}}}}")).ok();
    let support = team.user("support", "billing");

    let create_exec = format!(
        "curl -sk --oauth2-bearer $HOIST_TOKEN --json '{{\"Cmd\": [\"echo\", \"CANARY\"]}}' https://{ENDPOINT}/containers/billing-api-1/exec"
    );
    let exec: serde_json::Value = serde_json::from_str(&bea.sh(&create_exec).ok()).unwrap();
    let probes = probes(&team, exec["Id"].as_str().unwrap());

    let state = "hoist inspect -f '{{.Id}} {{.State.StartedAt}} {{.State.Status}}' $(hoist ps -aq | sort)
        hoist service inspect -f '{{json .Spec}}' billing_api; hoist access rules
        for kind in volume network secret config token image; do hoist $kind ls -q | sort; done";
    let before = team.shell("m1", state).ok();
    assert!(wait_until(|| expired.status("GET", "/_ping") == "401"));

    for stranger in [&anonymous, &expired] {
        assert_eq!(open_routes(&ask(stranger, &probes)), BTreeSet::new());
    }
    assert_eq!(open_routes(&ask(&support, &probes)), routes_in(&[LISTS, VIEWS]));

    let answers = ask(&ci, &probes);
    assert_eq!(open_routes(&answers), routes_in(&[LISTS, "POST /hoist/v1/registry/prune"]));
    for Answer { probe, status, body } in &answers {
        // An error may repeat the name that was asked for, but must not tell the name of an id.
        let may_repeat = *status >= 400 && (probe.name.contains("billing") || *status == 403);
        assert!(may_repeat || !body.contains("billing"), "{} shows the project:\n{body}", probe.route);
    }

    assert_eq!(team.shell("m1", state).ok(), before);
}
