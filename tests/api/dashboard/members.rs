//! Users with a password whom the access rules name.

use serde_json::json;

use super::{browser::Browser, plan_digest};
use crate::support::{HOIST, TestHost, wait_until};

const ORIGIN: &str = "https://127.0.0.1:8443";
const SECRET: &str = "secret-value";

const RULES: &str = "projects:
  shop: {view: [vera], deploy: [dora, lou]}
  'blog*': {deploy: [bert]}
";

const SHOP_YAML: &str = "name: shop
services:
  cashier:
    image: busybox
    command: sh -c 'echo sold-one; exec sleep 1000' secret-value
    environment: {KEY: secret-value-1}
    labels: {key: secret-value}
    init: true
";

const BLOG_YAML: &str = "services:
  web: {image: busybox, command: sh -c 'echo posted; exec sleep 1000', init: true}
";

fn shell(host: &TestHost, line: &str) -> String {
    host.other("sh", &["-c", &line.replace("hoist", HOIST)]).ok()
}

fn set_rules(host: &TestHost, rules: &str) {
    host.write("access.yaml", rules);
    host.hoist(&["access", "rules", "access.yaml"]).ok();
}

fn open_dashboard(host: &TestHost) {
    shell(host, "hoist dashboard --address 127.0.0.1:8443 --cert cert.pem --key key.pem");
}

/// Returns a host with the projects `shop`, whose last revision has changed a variable, and `blog`.
fn host_with_users(users: &[(&str, &str)]) -> TestHost {
    let host = TestHost::with_empty_disk();
    host.busybox();
    host.write("blog/compose.yaml", BLOG_YAML);
    shell(&host, "cd blog && hoist up -d");
    for text in [SHOP_YAML.replace("value-1", "value-0").as_str(), SHOP_YAML] {
        host.write("shop/compose.yaml", text);
        shell(&host, "cd shop && hoist up -d");
    }

    for (name, role) in users {
        shell(
            &host,
            &format!("echo 'a long password' | hoist dashboard user add --role {role} --password-stdin {name}"),
        );
    }
    shell(&host, "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=127.0.0.1 -days 2");
    open_dashboard(&host);
    set_rules(&host, RULES);
    host
}

struct User<'a> {
    host: &'a TestHost,
    name: &'a str,
}

impl<'a> User<'a> {
    fn sign_in(host: &'a TestHost, name: &'a str) -> Self {
        let user = Self { host, name };
        assert_eq!(status(&user.post("/enter", &[("name", name), ("password", "a long password")])), 200);
        user
    }

    fn request(&self, path: &str, more: &[&str]) -> String {
        let (origin, address) = (format!("Origin: {ORIGIN}"), format!("{ORIGIN}{path}"));
        let args = ["-skig", "--max-time", "60", "-b", self.name, "-c", self.name, "-H", &origin, &address];
        self.host.other("curl", &[&args, more].concat()).ok()
    }

    fn get(&self, path: &str) -> String {
        self.request(path, &[])
    }

    fn post(&self, path: &str, form: &[(&str, &str)]) -> String {
        let fields: Vec<String> = form.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let args = fields.iter().flat_map(|field| ["--data-urlencode", field]);
        self.request(path, &["-X", "POST"].into_iter().chain(args).collect::<Vec<_>>())
    }

    /// Sends the editor's form with another text for the compose file.
    fn edit(&self, path: &str, text: &str, more: &[(&str, &str)]) -> String {
        let base = field(&self.get(path), "base0");
        self.post(path, &[&[("base0", base.as_str()), ("text0", text)], more].concat())
    }
}

fn status(answer: &str) -> u16 {
    answer.split(' ').nth(1).unwrap().parse().unwrap()
}

#[track_caller]
fn text_after(page: &str, start: &str) -> String {
    let Some((_, rest)) = page.split_once(start) else { panic!("no {start}: {page}") };
    rest.split(['"', '\r']).next().unwrap().to_owned()
}

#[track_caller]
fn field(page: &str, name: &str) -> String {
    text_after(page, &format!("name=\"{name}\" value=\""))
}

/// Returns the paths of all routes that need a session, for the objects of `shop` by name, id and id prefix.
fn paths_into_shop(viewer: &User<'_>) -> Vec<String> {
    let container = shell(viewer.host, "hoist inspect -f '{{.Id}}' shop-cashier-1");
    let service = text_after(&viewer.get("/projects/shop"), "href=\"/services/");
    let containers = ["shop-cashier-1", container.trim(), &container[..6]];
    let services = ["shop_cashier", &service, &service[..6]];
    let verbs = ["up", "down", "stop", "remove", "restart", "scale", "rollback?revision=1"];

    let calls = include_str!("../../../dashboard/src/routes.rs").split(".route(").skip(1);
    let routes = calls.filter_map(|call| call.split('"').nth(1));
    let routes = routes.filter(|route| !["/enter", "/leave", "/live"].contains(route) && !route.ends_with(".css"));

    let mut paths = vec!["/projects/shop/files?revision=1".to_owned()];
    for route in routes.filter(|route| !route.ends_with(".js") && !route.ends_with(".svg")) {
        let names: &[&str] = match route.split('/').nth(1) {
            Some("containers") => &containers,
            Some("services") => &services,
            _ => &["shop"],
        };
        for (name, verb) in names.iter().flat_map(|name| verbs.map(|verb| (*name, verb))) {
            let segments = route.split('/').map(|segment| match segment {
                "{verb}" => verb,
                _ if segment.starts_with('{') => name,
                _ => segment,
            });
            paths.push(segments.collect::<Vec<_>>().join("/"));
        }
    }

    paths.sort();
    paths.dedup();
    paths
}

fn shop_state(host: &TestHost) -> String {
    shell(host, "hoist inspect -f '{{.Id}} {{.State.Status}} {{.State.StartedAt}}' shop-cashier-1")
}

#[test]
fn no_route_shows_or_changes_more_than_the_role_allows() {
    let host = host_with_users(&[("vera", "act"), ("bert", "act"), ("lou", "look")]);
    let [vera, bert, lou] = ["vera", "bert", "lou"].map(|name| User::sign_in(&host, name));
    let before = shop_state(&host);
    assert!(wait_until(|| vera.get("/logs?q=SOLD|sold&regex=1").contains("-one")), "{}", vera.get("/logs"));

    for path in paths_into_shop(&vera) {
        for viewer in [&vera, &lou] {
            let page = viewer.get(&path);
            let main = page.split_once("<main").map_or("", |(_, main)| main);
            assert!(!page.contains(SECRET) && !page.contains("blog") && !page.contains("posted"), "{path}: {page}");
            assert!(!main.contains("method=\"post\""), "{path}: {page}");
        }

        // The answer may repeat the name that was asked for.
        let page = bert.get(&path);
        let rest = page.replace(path.split('/').nth(2).unwrap_or("/"), "");
        assert!(![SECRET, "shop", "cashier", "sold-one"].iter().any(|text| rest.contains(text)), "{path}: {page}");
        assert!(!path[1..].contains('/') || matches!(status(&page), 403 | 404), "{path}: {page}");

        for user in [&vera, &bert] {
            let answer = user.post(&path, &[("replicas", "2"), ("name", "shop")]);
            let is_refused = matches!(status(&answer), 403..=405) || answer.contains("may not deploy project shop");
            assert!(is_refused, "{} {path}: {answer}", user.name);
        }
    }
    assert_eq!(shop_state(&host), before);

    for page in ["", "/data", "/history", "/logs"].map(|page| format!("/projects/shop{page}")) {
        assert_eq!(status(&vera.get(&page)), 200, "{page}");
    }
    for page in [
        "/containers/shop-cashier-1",
        "/containers/shop-cashier-1/log.txt",
        "/services/shop_cashier/logs",
        "/logs?q=one",
    ] {
        assert!(vera.get(page).contains("sold-"), "{page}: {}", vera.get(page));
    }
    assert!(vera.get("/timeline").contains("project shop"));
    assert_eq!(status(&vera.get("/nodes")), 403);

    for page in ["/logs?project=shop", "/logs?container=shop-cashier-1", "/timeline?project=shop"] {
        assert!(!bert.get(page).contains("sold-one") && !bert.get(page).contains("<b>project shop"), "{page}");
    }
    let body = |path: &str, name: &str| bert.get(path).split_once("\r\n\r\n").unwrap().1.replace(name, "");
    assert_eq!(body("/containers/shop-cashier-1", "shop-cashier-1"), body("/containers/nothing", "nothing"));
    assert_eq!(body("/services/shop_cashier", "shop_cashier"), body("/services/nothing", "nothing"));

    let audit = host.hoist(&["audit", "--user", "vera"]).ok();
    assert!(audit.contains("GET /nodes"), "{audit}");
}

#[test]
fn editor_deploys_within_the_rule_and_leaves_the_disk_alone() {
    let host = host_with_users(&[("dora", "act"), ("bert", "act")]);
    let [dora, bert] = ["dora", "bert"].map(|name| User::sign_in(&host, name));
    let (editor, before) = ("/projects/shop/files", shop_state(&host));

    let on_disk = format!("{SHOP_YAML}# only-on-disk\n");
    let file = host.write("shop/compose.yaml", &on_disk);
    let page = dora.get(editor);
    assert!(page.contains(SECRET) && !page.contains("only-on-disk"), "{page}");

    let refused = dora.edit(editor, &format!("{SHOP_YAML}    privileged: true\n"), &[]);
    assert!(refused.contains("trusted") && !refused.contains("Save and deploy"), "{refused}");

    let private = host.write("private.env", "PRIVATE=of-the-daemon\n").display().to_string();
    for addition in [
        format!("    env_file: {private}\n"),
        format!("    extends: {{file: {private}, service: other}}\n"),
        format!("include: [{private}]\n"),
        format!("    secrets: [key]\nsecrets: {{key: {{file: {private}}}}}\n"),
    ] {
        let refused = dora.edit(editor, &format!("{SHOP_YAML}{addition}"), &[]);
        assert!(refused.contains("role=\"alert\">") && !refused.contains("Save and deploy"), "{refused}");
        assert!(!refused.contains("of-the-daemon"), "{refused}");
    }
    assert_eq!(shop_state(&host), before);

    let edited = SHOP_YAML.replace("secret-value-1", "edited");
    let digest = field(&dora.edit(editor, &edited, &[]), "deploy");
    assert_eq!(status(&dora.edit(editor, &edited, &[("deploy", &digest)])), 303);
    assert!(wait_until(|| dora.get("/containers/shop-cashier-1/settings").contains("edited")));
    assert_eq!(std::fs::read_to_string(file).unwrap(), on_disk);

    let create = |name: &str| bert.edit("/new-project", BLOG_YAML, &[("name", name)]);
    assert!(create("blog2").contains("Save and deploy"), "{}", create("blog2"));
    assert!(create("wiki").contains("bert may not deploy project wiki"));

    let digest = plan_digest(&bert.post("/containers/blog-web-1/pause", &[]));
    assert_eq!(status(&bert.post("/containers/blog-web-1/pause", &[("plan", &digest)])), 303);
    assert!(wait_until(|| bert.get("/containers/blog-web-1").contains("paused by bert")));

    host.write("blog/compose.yaml", &BLOG_YAML.replace("init: true", "init: true, pid: host"));
    shell(&host, "hoist unpause blog-web-1 && cd blog && hoist up -d");
    let refused = bert.post("/containers/blog-web-1/terminal", &[]);
    assert!(status(&refused) == 403 && refused.contains("exceeds"), "{refused}");
}

#[test]
fn user_removed_from_the_rules_loses_streams_and_does_not_become_an_admin() {
    let mut host = host_with_users(&[("dora", "act"), ("bert", "act"), ("olga", "act")]);
    let [dora, olga] = ["dora", "olga"].map(|name| User::sign_in(&host, name));
    assert_eq!(status(&olga.get("/nodes")), 200, "the rules do not name her");
    assert!(olga.get("/containers/shop-cashier-1/settings").contains(SECRET));

    let terminal = text_after(&dora.post("/containers/shop-cashier-1/terminal", &[]), "location: ");
    let socket = text_after(&dora.get(&terminal), "data-socket=\"");
    let upgrade = format!(
        "-H 'Origin: {ORIGIN}' -H 'Connection: Upgrade' -H 'Upgrade: websocket' -H 'Sec-WebSocket-Version: 13' \
         -H 'Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA=='"
    );

    let read = |name: &str| std::fs::read_to_string(host.path().join(name)).unwrap_or_default();
    for (name, path, headers, status) in [("live", "/live", "", " 200 "), ("socket", &socket, &upgrade, " 101 ")] {
        let reads = format!("curl -skN -b dora -D {name}.head {headers} '{ORIGIN}{path}'; echo yes >{name}.ended");
        host.other("sh", &["-c", &format!("({reads}) >/dev/null 2>&1 &")]).ok();
        assert!(wait_until(|| read(&format!("{name}.head")).contains(status)), "{name}");
    }
    let ended = || read("live.ended") + &read("socket.ended");
    assert_eq!(ended(), "");

    set_rules(&host, "projects: {shop: {view: [vera]}}\n");
    assert!(wait_until(|| ended() == "yes\nyes\n"));
    assert_eq!(status(&dora.get(&terminal)), 404);
    assert_eq!(status(&dora.get("/projects/shop")), 404);
    assert!(dora.get("/projects").contains("no projects that you may view"));

    // Bert has made no request while the rules named him.
    host.kill_daemon();
    host.start_daemon();
    open_dashboard(&host);
    let nodes_page = |name| status(&User::sign_in(&host, name).get("/nodes"));
    assert_eq!(["dora", "bert", "olga"].map(nodes_page), [403, 403, 200]);

    set_rules(&host, "admins: [dora]\n");
    assert_eq!(nodes_page("dora"), 200);
}

#[test]
fn browser_of_a_member_shows_only_their_projects_and_pages() {
    let host = host_with_users(&[("vera", "act")]);
    let browser = Browser::new(&host, true);
    browser.develop("Security.setIgnoreCertificateErrors", &json!({ "ignore": true }));
    browser.open(ORIGIN);
    browser.type_in("//input[@name='name']", "vera");
    browser.type_in("//input[@name='password']", "a long password\n");

    browser.shows("shop");
    assert_eq!(browser.path(), "projects");
    assert!(!browser.text().contains("blog") && !browser.text().contains("New project"));
    let controls =
        browser.run("arguments[0]([...document.querySelectorAll('.menu a, button')].map((one) => one.textContent))");
    assert_eq!(controls, json!(["Sign out", "Projects", "Logs", "Timeline"]));

    browser.click("shop");
    browser.click("History");
    browser.shows("shop: history");
    assert!(!browser.text().contains("Roll back"));
}
