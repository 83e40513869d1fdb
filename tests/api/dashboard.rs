//! The dashboard: its guards over plain HTTP, and what users usually do in a real browser, with JavaScript off and on.

mod browser;
mod cluster;
mod members;
mod plans;
mod staying_on;
mod stored_files;

use browser::Browser;
use serde_json::json;

use crate::support::{self, TestHost, cluster::TestCluster, wait_until};

const DASHBOARD_PAGES: [&str; 32] = [
    "/",
    "/containers",
    "/services",
    "/projects",
    "/projects/demo",
    "/projects/demo/changes",
    "/projects/demo/data",
    "/projects/demo/files",
    "/projects/demo/history",
    "/projects/demo/logs",
    "/services/demo_web",
    "/submit",
    "/backups",
    "/notifications",
    "/containers/demo-web-1",
    "/containers/demo-web-1/settings",
    "/logs?q=hello",
    "/events",
    "/jobs",
    "/jobs/1",
    "/gpus",
    "/images",
    "/volumes",
    "/volumes/demo_data",
    "/networks",
    "/routes",
    "/nodes",
    "/disk",
    "/timeline",
    "/schedules",
    "/new-project",
    "/projects/demo/files?revision=1",
];

const PROJECT_YAML: &str = "name: demo
services:
  web:
    image: busybox
    command: sh -c 'echo \"hello <b>world</b>\"; exec sleep 1000'
    init: true
    volumes: [data:/data]
volumes: {data: {}}
";

/// Runs `hoist dashboard` and returns its link.
fn link(host: &TestHost) -> String {
    host.hoist(&["dashboard"]).ok().trim().to_owned()
}

/// An HTTP client that sends the same requests as a browser.
struct DashboardClient<'a> {
    host: &'a TestHost,
    /// `http://hoist.localhost:PORT`
    origin: String,
}

impl<'a> DashboardClient<'a> {
    /// Signs in.
    fn new(host: &'a TestHost) -> Self {
        let link = link(host);
        let origin = link.split("/enter").next().unwrap().to_owned();
        let http = Self { host, origin };
        assert!(http.ask(&link, &[]).contains("200"), "{link}");
        http
    }

    /// Returns the status, headers and body of a response. Cookies are stored as in a browser.
    fn ask(&self, address: &str, more: &[&str]) -> String {
        let jar = self.host.path().join("cookies").display().to_string();
        let address = if address.starts_with('/') { format!("{}{address}", self.origin) } else { address.to_owned() };
        let args = [&["-si", "--max-time", "20", "-b", &jar, "-c", &jar, &address], more].concat();
        self.host.other("curl", &args).ok()
    }

    fn status(&self, address: &str, more: &[&str]) -> u16 {
        self.ask(address, more).split(' ').nth(1).unwrap().parse().unwrap()
    }

    fn post(&self, address: &str, form: &str) -> String {
        self.ask(address, &["-H", &format!("Origin: {}", self.origin), "-d", form])
    }

    /// Requests an action, and confirms its plan.
    #[track_caller]
    fn confirm(&self, address: &str, form: &str) {
        let digest = plan_digest(&self.post(address, form));
        let answer = self.post(address, &format!("{form}&plan={digest}"));
        assert!(answer.starts_with("HTTP/1.1 303"), "{answer}");
    }
}

#[track_caller]
fn plan_digest(page: &str) -> String {
    let Some((_, rest)) = page.split_once("name=\"plan\" value=\"") else { panic!("the page has no plan: {page}") };
    rest.split('"').next().unwrap().to_owned()
}

/// Returns the number of listening TCP sockets.
fn listening(host: &TestHost) -> usize {
    let table = host.other("cat", &["/proc/self/net/tcp"]).ok();
    table.lines().filter(|line| line.split_whitespace().nth(3) == Some("0A")).count()
}

#[test]
fn only_the_user_who_requested_the_link_can_sign_in() {
    let host = TestHost::with_empty_disk();
    host.busybox();
    let before = listening(&host);
    let said = host.hoist(&["dashboard", "--stop"]).fails(1);
    assert!(said.contains("not open"), "{said}");
    let http = DashboardClient::new(&host);
    assert_eq!(listening(&host), before + 1);

    let used = link(&host);
    assert_eq!(http.status(&used, &[]), 200);
    assert_eq!(http.status(&used, &[]), 403, "a link is good once");
    assert_eq!(http.status("/", &[]), 200);
    assert_eq!(http.status("/", &["-b", "hoist=x"]), 200);
    assert_eq!(
        host.other("curl", &["-s", "-o", "/dev/null", "-w", "%{http_code}", &format!("{}/", http.origin)]).ok(),
        "401"
    );
    assert_eq!(http.status("/", &["-H", "Host: example.com"]), 421, "another name may be DNS rebinding");

    host.hoist(&[
        "run",
        "-d",
        "--name",
        "box",
        "busybox",
        "sh",
        "-c",
        "printf '\\033[2J<script>alert(1)</script>\\n'; sleep 1000",
    ])
    .ok();
    let up = || host.hoist(&["inspect", "-f", "{{.State.Running}}", "box"]).ok().trim() == "true";
    for foreign in
        [&[][..], &["-H", "Origin: http://example.com"], &["-H", "Origin: null"], &["-H", "Origin: http://localhost:1"]]
    {
        assert_eq!(http.status("/containers/box/stop", &[&["-X", "POST"], foreign].concat()), 403, "{foreign:?}");
        let upgrade = ["-H", "Upgrade: websocket", "-H", "Connection: Upgrade"];
        assert_eq!(http.status("/terminals/x/socket", &[&upgrade[..], foreign].concat()), 403, "{foreign:?}");
    }
    assert_eq!(http.status("/containers/box/stop", &[]), 405, "reading changes nothing");
    assert!(up());

    let mut page = String::new();
    let shown = wait_until(|| {
        page = http.ask("/containers/box", &[]);
        page.contains("alert(1)")
    });
    assert!(shown && page.contains("\u{241b}[2J&#60;script&#62;alert(1)") && !page.contains("<script>alert"), "{page}");
    assert!(page.contains("default-src 'none'") && page.contains("frame-ancestors 'none'"), "{page}");
    http.confirm("/containers/box/kill", "");
    assert!(wait_until(|| !up()));
    assert!(http.ask("/", &[]).contains("Nothing needs attention"), "somebody has stopped it on purpose");
    host.hoist(&["run", "--name", "bad", "busybox", "sh", "-c", "echo no such table; exit 3"]);
    let overview = http.ask("/", &[]);
    for said in ["1 item needs attention", "exited (3)", "no such table", "/restart", "/start"] {
        assert_eq!(overview.contains(said), said != "/restart", "{said}: {overview}");
    }

    assert_ne!(host.hoist(&["create", "--name", "<script>", "busybox"]).code, 0, "no container has such a name");

    host.hoist(&["dashboard", "--stop"]).ok();
    assert_eq!(listening(&host), before);
    let (_, port) = http.origin.rsplit_once(':').unwrap();
    host.hoist(&["dashboard", "--port", port]).ok();
    assert_eq!(http.status("/", &[]), 401, "sessions end with the dashboard");
    assert_eq!(host.hoist(&["dashboard", "--port", "1"]).code, 1, "it listens on another port");
}

#[test]
fn every_page_responds() {
    let host = TestHost::new();
    host.busybox();
    host.write("compose.yaml", PROJECT_YAML);
    host.hoist(&["up", "-d"]).ok();
    host.hoist(&["job", "submit", "--name", "sum", "busybox", "true"]).ok();
    host.hoist(&["exec", "demo-web-1", "sh", "-c", "echo 42 > /data/answer; ln -s /etc/passwd /data/way-out"]).ok();
    let http = DashboardClient::new(&host);
    for page in DASHBOARD_PAGES {
        let answer = http.ask(page, &[]);
        assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("</html>"), "{page}: {answer}");
        assert!(!answer.contains("<b>world") && !answer.contains("cannot be shown"), "{page}: {answer}");
    }
    assert!(wait_until(|| http.ask("/logs?q=HELLO", &[]).contains("Not found in")), "capital letters matter");
    let found = http.ask("/logs?q=hello", &[]);
    assert!(found.contains("<mark>hello</mark> &#60;b&#62;world&#60;/b&#62;"), "{found}");
    let context = found.split("?at=").nth(1).and_then(|rest| rest.split(['#', '"', '&']).next()).unwrap();
    let context = http.ask(&format!("/containers/demo-web-1?at={context}"), &[]);
    assert!(context.contains("<p id=\"here\">"), "{context}");
    assert!(http.ask("/logs?project=demo", &[]).contains("The newest 1 line of 1 log"));
    let log = http.ask("/containers/demo-web-1/log.txt", &[]);
    assert!(log.contains("content-disposition: attachment") && log.contains("Z hello <b>world</b>\n"), "{log}");
    assert!(http.ask("/volumes/demo_data?path=answer", &[]).ends_with("\r\n\r\n42\n"));
    assert_eq!(http.status("/volumes/demo_data?path=way-out", &[]), 404, "links stay in the volume");
    assert!(http.ask("/logs?q=o%20%3C.%3E&regex=1", &[]).contains("1 line in"));
    assert!(http.ask("/logs?q=(&regex=1", &[]).contains("unclosed group"));
    assert!(http.ask("/projects/demo/changes", &[]).contains("The project matches its compose files"));
    host.hoist(&["exec", "demo-web-1", "dd", "if=/dev/zero", "of=/big", "bs=1M", "count=7"]).ok();
    let own = format!("Origin: {}", http.origin);
    assert_eq!(http.status("/disk/measure", &["-X", "POST", "-H", &own]), 303);
    let measured = || http.ask("/disk", &[]).split("<tbody>").nth(2).unwrap_or_default().to_owned();
    assert!(wait_until(|| measured().contains("7.34 MB")), "{}", measured());
    assert!(measured().find("demo-web-1") < measured().find("busybox"), "the largest is first: {}", measured());
    host.write("compose.yaml", &PROJECT_YAML.replace("hello", "goodbye"));
    let changes = http.ask("/projects/demo/changes", &[]);
    assert!(changes.contains("recreate") && changes.contains("demo-web-1"), "{changes}");
    assert!(http.ask("/find?q=demo-web-1", &[]).contains("location: /containers/"));
    assert_eq!(http.status("/containers/nothing", &[]), 404);
}

#[test]
fn repeatedly_failing_services_are_flagged_on_the_overview() {
    let host = TestHost::with_empty_disk();
    host.busybox();
    // Only the first check passes.
    let check = "healthcheck: {test: 'echo the queue is full; mkdir /checked 2>&-', interval: 1s, retries: 1}";
    let policy = "deploy: {restart_policy: {delay: 100ms}}";
    host.write(
        "compose.yaml",
        &PROJECT_YAML.replace("    init: true", &format!("    init: true\n    {check}\n    {policy}")),
    );
    host.hoist(&["up", "-d"]);
    let http = DashboardClient::new(&host);
    let mut page = String::new();
    let shown = wait_until(|| {
        page = http.ask("/", &[]);
        page.contains("replaced 2 times")
    });
    for said in ["health check: the queue is full", "1 item needs attention", "<title>(1) Overview"] {
        assert!(shown && page.contains(said), "{said}: {page}");
    }
}

#[test]
fn jobs_are_submitted_and_an_array_is_one_row() {
    let host = TestHost::with_empty_disk();
    host.busybox();
    let browser = Browser::new(&host, true);
    let link = link(&host);
    let origin = link.split("/enter").next().unwrap();
    browser.open(&link);
    browser.shows("Nothing needs attention");
    browser.open(&format!("{origin}/jobs"));
    browser.click("Submit a job");
    browser.type_in("//input[@name='image']", "busybox");
    browser.type_in("//textarea", "echo '<b>epoch' $((40+2))\nexec sleep 1000");
    browser.type_in("//input[@name='time']", "2 ho");
    browser.click("Submit");
    browser.shows("Time limit: \"2 ho\" is invalid");
    browser.call("POST", &format!("{}/clear", browser.find("//input[@name='time']")), &json!({})).unwrap();
    browser.type_in("//input[@name='time']", "2h\n");
    for text in ["<b>epoch 42", "$((40+2))\nexec sleep 1000", "2h", "Memory"] {
        browser.shows(text);
    }
    browser.click("Cancel…");
    browser.click("Cancel job 1");
    assert!(wait_until(|| host.job_state("1") == "cancelled"));
    host.hoist(&["job", "submit", "--hold", "--array", "1-300", "busybox", "true"]).ok();
    browser.shows("array of 300: 300 held");
    browser.shows("2 jobs");
}

#[test]
fn failures_on_other_nodes_are_shown_with_their_logs() {
    let mut cluster = TestCluster::new(2);
    cluster.hosts[0].move_to_empty_disk();
    cluster.init(&[]);
    cluster.join(1, "worker");
    cluster.wait_for(0, 2, 1);
    cluster.hosts.iter().for_each(TestHost::busybox);
    let host = &cluster.hosts[0];
    let service = |name: &str, more: &str| {
        format!(
            "  {name}:\n    image: busybox\n    command: sh -c 'echo {name} needs a password; exit 1'\n    {more}\n    \
             deploy: {{placement: {{constraints: [node.role == worker]}}}}\n"
        )
    };
    let services = [service("db", "init: true"), service("api", "restart: always")].concat();
    host.write("compose.yaml", &format!("name: shop\nservices:\n{services}"));
    host.hoist(&["up", "-d"]);
    let http = DashboardClient::new(host);
    let mut page = String::new();
    let said =
        ["2 items need attention", "db needs a password", "api needs a password", "exited (1)", "restarting (1)"];
    let shown = wait_until(|| {
        page = http.ask("/", &[]);
        said.iter().all(|said| page.contains(said))
    });
    assert!(shown, "{page}");
}

#[test]
fn newer_images_are_found_and_fetched() {
    let mut host = TestHost::new();
    host.busybox();
    let image = format!("{}/web:1", host.registry());
    let publish = |version: &str| {
        host.write("web/Dockerfile", &format!("FROM busybox\nRUN echo {version} > /version\n"));
        host.hoist(&["build", "-t", &image, "web"]).ok();
        host.hoist(&["push", &image]).ok();
    };
    publish("old");
    host.write("compose.yaml", &PROJECT_YAML.replace("image: busybox", &format!("image: {image}")));
    host.hoist(&["up", "-d"]).ok();
    let http = DashboardClient::new(&host);
    // The first page view queries the registry without waiting for the response.
    let says = |page: &str, text: &str| wait_until(|| http.ask(page, &[]).contains(text));
    assert!(says("/images", "up to date"));
    publish("new");
    let own = format!("Origin: {}", http.origin);
    assert_eq!(http.status("/images/check", &["-X", "POST", "-H", &own]), 303);
    assert!(
        says("/images", "newer version")
            && says("/", "newer version")
            && says("/projects/demo", "Updates are available")
    );
    http.confirm("/projects/demo/up", "pull=1");
    let version = || host.hoist(&["exec", "demo-web-1", "cat", "/version"]).stdout;
    assert!(wait_until(|| version() == "new\n"), "{}", http.ask("/projects/demo", &[]));
}

#[test]
fn an_update_reads_the_files_with_the_same_variables_or_is_refused() {
    let host = TestHost::new();
    host.busybox();
    let file = |release: u32| {
        let service = format!(
            "{{image: busybox, init: true, command: sleep 100{release}, volumes: ['data:/data', '~/notes:/notes']}}"
        );
        let text =
            format!("name: demo\nservices: {{app: {service}}}\nvolumes: {{data: {{name: '${{STAGE:-dev}}'}}}}\n");
        host.write("compose.yaml", &text);
    };
    file(1);
    host.write("prod.env", "STAGE=prod\n");
    host.hoist(&["up", "-d", "--env-file", "prod.env"]).ok();
    let inspect = |format: &str| host.hoist(&["inspect", "-f", format, "demo-app-1"]).stdout;
    let mounts = || inspect("{{range .Mounts}}{{.Source}} {{end}}");
    let before = mounts();
    let http = DashboardClient::new(&host);
    file(2);
    http.confirm("/projects/demo/up", "");
    assert!(wait_until(|| inspect("{{.Args}} {{.State.Status}}") == "[1002] running\n"));
    assert_eq!(mounts(), before);

    host.other("env", &["STAGE=test", crate::support::HOIST, "up", "-d"]).ok();
    let refusal = "the variable STAGE was set in the shell";
    assert!(http.post("/projects/demo/up", "").contains(refusal));
    assert_eq!(host.hoist(&["volume", "ls", "-q"]).ok(), "prod\ntest\n");
}

#[test]
fn others_sign_in_with_a_password() {
    let host = TestHost::with_empty_disk();
    host.busybox();
    host.hoist(&["run", "-d", "--name", "box", "-e", "KEY=secret-value", "busybox", "sleep", "1000"]).ok();
    host.write("compose.yaml", &PROJECT_YAML.replace("sleep 1000'", "sleep 1000' ${KEY}\n    labels: {key: '${KEY}'}"));
    host.write(".env", "KEY=secret-value\n");
    host.hoist(&["up", "-d"]).ok();
    host.write(".env", "KEY=\"secret-value\n");
    host.hoist(&["job", "submit", "busybox", "true", "secret-value"]).ok();
    let shell = |line: &str| {
        let line = line.replace("hoist", support::HOIST);
        host.other("sh", &["-c", &line])
    };
    shell("openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=127.0.0.1 -days 2").ok();
    let open = "hoist dashboard --address 127.0.0.1:8443 --cert cert.pem --key key.pem";
    assert!(shell(open).fails(1).contains("hoist dashboard user add"));
    for (name, role) in [("anna", "look"), ("bert", "act")] {
        shell(&format!("echo 'a long password' | hoist dashboard user add --role {role} --password-stdin {name}")).ok();
    }
    assert_eq!(shell(open).ok().trim(), "https://127.0.0.1:8443/");
    let ask = |name: &str, path: &str, more: &str| {
        let own = "-H 'Origin: https://127.0.0.1:8443'";
        shell(&format!("curl -ski -b {name} -c {name} {own} {more} https://127.0.0.1:8443{path}")).ok()
    };
    let enter = |name: &str, password: &str| {
        ask(name, "/enter", &format!("--data-urlencode name={name} --data-urlencode 'password={password}'"))
    };
    assert!(ask("anna", "/", "").starts_with("HTTP/1.1 401"));
    assert!(enter("anna", "another password").contains("Incorrect name or password"));
    let answer = enter("anna", "a long password");
    assert!(answer.contains("__Host-hoist") && answer.contains("Secure"), "{answer}");
    assert!(ask("anna", "/", "").contains("Nothing needs attention"));
    assert!(!ask("anna", "/containers/box/settings", "").contains("secret-value"));
    for page in DASHBOARD_PAGES {
        let shown = ask("anna", &page.replace('?', "\\?"), "");
        let main = shown.split_once("<main").unwrap().1;
        assert!(!main.contains("secret-value") && !main.contains("method=\"post\""), "{page}: {main}");
    }
    host.hoist(&["volume", "create", "data"]).ok();
    assert!(ask("anna", "/volumes/data", "").starts_with("HTTP/1.1 403"));
    assert!(ask("anna", "/containers/box/pause", "-X POST").starts_with("HTTP/1.1 403"));
    enter("bert", "a long password");
    let before = ask("bert", "/containers/box/settings", "");
    assert!(before.contains("secret-value") && before.contains("started by root"), "{before}");
    let digest = plan_digest(&ask("bert", "/containers/box/pause", "-X POST"));
    assert!(ask("bert", "/containers/box/pause", &format!("-d plan={digest}")).starts_with("HTTP/1.1 303"));
    assert!(ask("anna", "/containers/box", "").contains("paused by bert"));
    let events = ask("anna", "/events?show=people", "");
    assert!(events.contains("Paused container") && events.contains(">bert<"), "{events}");
    assert!(host.hoist(&["ps"]).ok().contains("Paused"));
    assert!(host.hoist(&["dashboard", "user", "ls"]).ok().contains("anna  look"));
    host.hoist(&["dashboard", "user", "rm", "anna"]).ok();
    assert!(ask("anna", "/", "").starts_with("HTTP/1.1 401"));
}

#[test]
fn every_page_passes_accessibility_checks() {
    let axe =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/target/axe/node_modules/axe-core/axe.min.js"));
    let axe = axe.expect("tests/run installs axe-core");
    let host = TestHost::with_empty_disk();
    host.busybox();
    host.write("compose.yaml", PROJECT_YAML);
    host.hoist(&["up", "-d"]).ok();
    host.hoist(&["run", "--name", "bad", "busybox", "sh", "-c", "printf '\\033[31mno such table\\n'; exit 3"]);
    host.hoist(&["job", "submit", "--name", "sum", "busybox", "true"]).ok();
    let browser = Browser::new(&host, true);
    let link = link(&host);
    let origin = link.split("/enter").next().unwrap();
    let node = format!("/nodes/{}", host.other("hostname", &[]).ok().trim());
    browser.open(&link);
    browser.shows("1 item needs attention");
    let check = format!(
        "const done = arguments[arguments.length - 1]; {axe};
             axe.run(document, {{ resultTypes: ['violations'] }}).then((found) => done(found.violations
               
               .map((one) => one.id + ': ' + one.nodes.map((node) => node.html).join('\\n'))));"
    );
    // Check half of the pages on a large light screen and the others on a small dark one: all use the same components.
    let screens = [(1440, "light"), (320, "dark")];
    for (half, (width, scheme)) in screens.into_iter().enumerate() {
        let screen = json!({ "width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false });
        browser.develop("Emulation.setDeviceMetricsOverride", &screen);
        let features = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
        browser.develop("Emulation.setEmulatedMedia", &features);
        for page in DASHBOARD_PAGES.iter().chain(&["/containers/bad", &node]).skip(half).step_by(2) {
            browser.open(&format!("{origin}{page}"));
            assert_eq!(browser.run(&check), json!([]), "{page} at {width} px, {scheme}");
            let over = browser.run("arguments[0](document.documentElement.scrollWidth - innerWidth)");
            assert!(over.as_i64().unwrap() <= 0, "{page} is {over} px wider than {width} px");
        }
    }

    // Keyboard only: to the search field, to a container, to its button.
    browser.press("/");
    browser.press("demo-web-1\n");
    browser.shows("hello <b>world</b>");
    browser.tab_to("Stop");
    browser.press("\n");
    browser.shows("Stop demo-web-1?");
    assert_eq!(browser.run(&check), json!([]), "the plan");
    browser.tab_to("Stop demo-web-1");
    browser.press("\n");
    browser.shows("stopped");
    browser.tab_to("Start");
    browser.press("\n");
    browser.shows("running");
}

#[test]
fn dashboard_works_without_javascript() {
    let host = TestHost::with_empty_disk();
    host.busybox();
    host.write("compose.yaml", PROJECT_YAML);
    host.hoist(&["up", "-d"]).ok();
    let state = || host.hoist(&["ps", "-a", "--format", "{{.State}}"]).ok().trim().to_owned();
    let browser = Browser::new(&host, false);
    browser.open(&link(&host));
    browser.shows("Nothing needs attention");
    browser.type_in("//header//input[@type='search']", "demo-web-1\n");
    browser.shows("hello <b>world</b>");
    browser.click("Stop");
    browser.click("Stop demo-web-1");
    browser.shows("stopped");
    assert_eq!(state(), "exited");
    browser.click("Start");
    browser.shows("running");
    browser.click("Terminal");
    browser.type_in("//input[@name='line']", "echo $((40+2))\n");
    browser.shows("\n42");
    browser.click("demo-web-1");
    browser.click("demo");
    browser.click("Down…");
    browser.click("Take demo down");
    browser.shows("The project is down");
    assert_eq!(state(), "");
    browser.click("Up");
    browser.click("Bring demo up");
    browser.shows("demo-web-1");
    assert!(wait_until(|| state() == "running"));
}

#[test]
fn pages_and_terminals_update_live() {
    let host = TestHost::with_empty_disk();
    host.busybox();
    let browser = Browser::new(&host, true);
    let link = link(&host);
    browser.open(&link);
    browser.shows("Nothing needs attention");
    browser.open(&link.replace(&link[link.find("/enter").unwrap()..], "/containers"));
    browser.shows("There are no containers");
    host.hoist(&["run", "-d", "--name", "box", "busybox", "sh", "-c", "while read line; do echo $line; done"]).ok();
    browser.shows("box");

    host.hoist(&["rm", "-f", "box"]).ok();
    let ticks = "i=0; while :; do i=$((i+1)); echo tick $i; sleep 0.2; done";
    host.hoist(&["run", "-d", "--name", "clock", "busybox", "sh", "-c", ticks]).ok();
    browser.shows("clock");
    browser.click("clock");
    browser.shows("tick 12");
    browser.click("Terminal");
    // A shell discards what was typed before it started.
    browser.shows("/ #");
    browser.type_in("//div[@id='terminal']", "cat > /note\n");
    assert!(wait_until(|| host.hoist(&["exec", "clock", "test", "-e", "/note"]).code == 0));
    browser.type_in("//div[@id='terminal']", "from a browser\n\u{e009}d\u{e000}");
    let written = |text: &str| {
        let note = || host.hoist(&["exec", "clock", "cat", "/note"]).stdout;
        assert!(wait_until(|| note() == text), "{:?} instead of {text:?}:\n{}", note(), browser.text());
    };
    written("from a browser\n");
    browser.type_in("//div[@id='terminal']", "vi /note\n");
    browser.shows("/note 1/1");
    browser.call("POST", "/refresh", &json!({})).unwrap();
    browser.shows("/note 1/1");
    // The cursor appears once the terminal is connected.
    browser.find("//div[@id='terminal']//i");
    browser.type_in("//div[@id='terminal']", "ddihello");
    browser.shows("I /note [Modified]");
    // vi takes keys that closely follow Escape for an escape sequence, so it has to leave insert mode first.
    browser.type_in("//div[@id='terminal']", "\u{e00c}");
    browser.shows("- /note [Modified]");
    browser.type_in("//div[@id='terminal']", ":wq\n");
    written("hello\n");
    browser.type_in("//div[@id='terminal']", "top\n");
    browser.shows("Load average");
    browser.type_in("//div[@id='terminal']", "q");
    browser.type_in("//div[@id='terminal']", "clear; stty size > /note\n");
    let size = || host.hoist(&["exec", "clock", "cat", "/note"]).stdout;
    assert!(wait_until(|| size().ends_with('\n') && size() != "hello\n"));
    let large = size();
    let narrow = json!({ "width": 700, "height": 900, "deviceScaleFactor": 1, "mobile": false });
    browser.develop("Emulation.setDeviceMetricsOverride", &narrow);
    // The new size arrives a moment later.
    let resized = wait_until(|| {
        browser.type_in("//div[@id='terminal']", "stty size > /note\n");
        size() != large && size().ends_with('\n')
    });
    assert!(resized, "still {large}");
}
