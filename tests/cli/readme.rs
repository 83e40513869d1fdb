//! Runs the commands that the README and `docs/reference/commands.md` recommend in the same way as users do: through a shell, by
//! the program's own name.
//!
//! The commands are taken from the pages themselves. This test fails if the table contains a line that is not covered
//! here, or that has changed.

use std::fs;

/// A line of the table "Use it", identified by its first column.
struct UsageTableRow {
    to: &'static str,
    /// The texts in backticks in the row's second column, in order.
    says: &'static [&'static str],
    typed: RowRunner,
}

/// The way in which the commands are run; the functions get the texts from the page.
#[derive(Clone, Copy)]
enum RowRunner {
    /// The commands run on a machine with a daemon.
    At(fn(&ShellUser<'_>, &[&str])),
    /// The commands run in a lab on that machine.
    Lab(fn(&TestLab, &[&str])),
}
use RowRunner::{At, Lab as InLab};

use crate::support::{CommandOutput, HOIST, TestHost, lab::TestLab, run, wait_until};

/// The rows of the table, in the order in which they are run.
const USAGE_TABLE_ROWS: &[UsageTableRow] = &[
    UsageTableRow {
        to: "run a compose file",
        says: &["hoist up", "hoist up -d --wait", "hoist down -v"],
        typed: At(compose_file),
    },
    UsageTableRow { to: "see what would change, and why", says: &["hoist up --dry-run"], typed: At(dry_run) },
    UsageTableRow {
        to: "look at a project",
        says: &["hoist compose ps", "logs -f", "top", "stats", "events"],
        typed: At(project),
    },
    UsageTableRow {
        to: "run containers without root, as on clusters with Apptainer",
        says: &["hoist apptainer exec --nv image.sif python3 train.py"],
        typed: At(apptainer),
    },
    UsageTableRow { to: "see what needs attention, in a browser", says: &["hoist dashboard"], typed: At(dashboard) },
    UsageTableRow {
        to: "serve a host name with HTTPS",
        says: &["x-hoist-route: shop.localhost:80", "hoist route ls"],
        typed: At(route),
    },
    UsageTableRow {
        to: "undo a release",
        says: &["hoist compose history", "hoist compose rollback"],
        typed: At(rollback),
    },
    UsageTableRow {
        to: "let colleagues and CI deploy without root",
        says: &["hoist access rules access.yaml", "hoist access show", "hoist token create ci", "token ls", "token rm"],
        typed: At(access),
    },
    UsageTableRow {
        to: "use a token",
        says: &["HOIST_TOKEN=… hoist up -d", "hoist context login prod < token"],
        typed: At(token),
    },
    UsageTableRow {
        to: "see who has changed what, and what was refused",
        says: &["hoist audit --project shop --since 7d"],
        typed: At(audit),
    },
    UsageTableRow {
        to: "manage the images that were pushed to the cluster",
        says: &["hoist registry ls", "rm", "prune"],
        typed: At(pushed_images),
    },
    UsageTableRow { to: "be told about problems", says: &["hoist notify add ops URL"], typed: At(notify) },
    UsageTableRow {
        to: "see where a project's data is, or undo `down -v`",
        says: &["hoist compose data", "hoist volume undelete demo_data"],
        typed: At(data),
    },
    UsageTableRow {
        to: "back a project up",
        says: &["hoist backup target add offsite ADDRESS", "hoist backup run demo"],
        typed: At(backup),
    },
    UsageTableRow {
        to: "check a compose file",
        says: &["hoist compose config", "--format json", "--variables", "--hash '*'"],
        typed: At(config),
    },
    UsageTableRow {
        to: "build images",
        says: &["hoist build -t app .", "docker build", "hoist builder prune"],
        typed: At(build),
    },
    UsageTableRow {
        to: "share GPU machines",
        says: &[
            "hoist job submit --gpus 2 --time 4h trainer python train.py",
            "hoist job ls",
            "hoist queue",
            "hoist gpu top",
            "hoist usage",
        ],
        typed: At(jobs),
    },
    UsageTableRow {
        to: "work on a GPU with SSH or Jupyter",
        says: &[
            "hoist session create dev --gpus 1 IMAGE",
            "hoist session ssh-config",
            "hoist session open dev jupyter",
        ],
        typed: At(session),
    },
    UsageTableRow {
        to: "use Slurm's commands",
        says: &["hoist sbatch train.sh", "squeue", "sacct", "seff"],
        typed: At(slurm),
    },
    UsageTableRow {
        to: "checkpoint a container and restore it",
        says: &["hoist checkpoint create web noon", "hoist start --checkpoint noon web"],
        typed: At(checkpoint),
    },
    UsageTableRow { to: "run one container", says: &["hoist run --rm -it busybox"], typed: At(run_one) },
    UsageTableRow {
        to: "keep images of several platforms",
        says: &["hoist pull --platform linux/arm64 debian:12", "images --tree", "save", "push", "rmi", "--platform"],
        typed: At(platforms),
    },
    UsageTableRow {
        to: "everything Docker's command line does",
        says: &["hoist ps", "images", "exec", "logs", "cp", "network", "volume"],
        typed: At(as_docker),
    },
    UsageTableRow {
        to: "use Docker's own clients",
        says: &["export DOCKER_HOST=unix:///run/hoist/hoist.sock"],
        typed: At(dockers_client),
    },
    UsageTableRow {
        to: "talk to a daemon elsewhere",
        says: &["hoist context create far --docker host=tcp://…:2376,ca=…,cert=…,key=…", "hoist -c far ps"],
        typed: At(elsewhere),
    },
    UsageTableRow { to: "use the OCI runtime alone", says: &["hoist oci run …", "hoist-oci"], typed: At(oci) },
    UsageTableRow {
        to: "make a cluster",
        says: &["hoist swarm init", "hoist swarm join", "hoist up", "hoist service create -p 8080:80 …"],
        typed: At(cluster),
    },
    UsageTableRow {
        to: "try a cluster on one machine",
        says: &["hoist lab up", "hoist -c lab-m1 node ls", "hoist lab kill w1", "hoist lab down"],
        typed: InLab(lab),
    },
];

fn page(path: &str) -> String {
    fs::read_to_string(root(path)).unwrap()
}

/// Returns the text below a heading.
fn section<'a>(page: &'a str, heading: &str) -> &'a str {
    let (_, rest) =
        page.split_once(&format!("\n## {heading}\n")).unwrap_or_else(|| panic!("the page has no heading {heading:?}"));
    rest.split_once("\n## ").map_or(rest, |(section, _)| section)
}

/// Returns the two columns of a table, without its header.
fn rows(section: &str) -> Vec<(&str, &str)> {
    let rows = section.lines().filter_map(|line| line.strip_prefix("| ")?.strip_suffix(" |")?.split_once(" | "));
    rows.skip(1).collect()
}

/// Returns the texts in backticks.
fn quoted(text: &str) -> Vec<&str> {
    text.split('`').skip(1).step_by(2).collect()
}

/// A user at a shell, in a directory with a project.
struct ShellUser<'a> {
    host: &'a TestHost,
}

impl ShellUser<'_> {
    fn shell(&self, program: &str) -> std::process::Command {
        let mut command = self.host.command(program);
        let own = std::path::Path::new(HOIST).parent().expect("the program is in a directory").display().to_string();
        command.env("PATH", format!("{own}:{}", std::env::var("PATH").unwrap_or_default()));
        command.env("DOCKER_HOST", self.host.docker_host()).current_dir(self.host.path().join("project"));
        command
    }

    fn types(&self, line: &str) -> CommandOutput {
        run(self.shell("sh").args(["-c", line]))
    }

    /// Runs a command in a terminal, and types `input` once it runs.
    fn types_at_a_terminal(&self, line: &str, input: &str) -> CommandOutput {
        let script = format!("(sleep 1; printf '{input}') | script -qec \"{line}\" /dev/null");
        run(self.shell("sh").args(["-c", &script]))
    }

    /// Runs a command in the foreground until `done` returns true, then types Ctrl-C. Returns the output.
    fn interrupts(&self, line: &str, mut done: impl FnMut(&str) -> bool) -> String {
        let file = self.host.path().join("foreground");
        let out = fs::File::create(&file).unwrap();
        let mut command = self.shell("sh");
        command.args(["-c", &format!("exec {line}")]).stdin(std::process::Stdio::null());
        let mut child = command.stdout(out.try_clone().unwrap()).stderr(out).spawn().unwrap();
        let said = || fs::read_to_string(&file).unwrap();
        let reached = wait_until(|| done(&said()));
        // `nsenter` and `sh` have executed the command, so the child is the command itself.
        run(std::process::Command::new("kill").args(["-INT", &child.id().to_string()])).ok();
        child.wait().unwrap();
        assert!(reached, "{line}: {}", said());
        said()
    }
}

const PROJECT_YAML: &str = "name: demo
services:
  web:
    image: busybox
    command: sh -c 'mkdir -p /w; echo page > /w/index.html; echo ready; exec httpd -f -p 80 -h /w'
    init: true
    ports: ['8080:80']
    volumes: ['data:/data']
volumes: {data: {}}
";

#[test]
fn every_command_in_the_usage_table_works() {
    let commands = page("docs/reference/commands.md");
    let rows = rows(section(&commands, "Use it"));
    assert!(!rows.is_empty(), "docs/reference/commands.md has no table under \"Use it\"");
    for (to, say) in &rows {
        let line = USAGE_TABLE_ROWS.iter().find(|line| line.to == *to);
        let line = line.unwrap_or_else(|| {
            panic!("docs/reference/commands.md tells how to {to:?}, and no test types it: add it to USAGE_TABLE_ROWS")
        });
        assert_eq!(quoted(say), line.says, "docs/reference/commands.md, {to:?}: the test types other commands");
    }
    for line in USAGE_TABLE_ROWS {
        assert!(
            rows.iter().any(|(to, _)| *to == line.to),
            "docs/reference/commands.md no longer tells how to {:?}",
            line.to
        );
    }

    let mut host = TestHost::new();
    // The machine appears to have two GPUs and to reach Docker Hub.
    let hub = host.registry();
    let settings = serde_json::json!({
        "devices": {"lab.example/gpu": {"nodes": ["/dev/null", "/dev/full"]}},
        "registry-mirrors": [format!("http://{hub}")],
    });
    let settings = host.write("daemon.json", &settings.to_string()).display().to_string();
    host.restart_with(&["--config-file", &settings]);
    host.busybox();
    host.write("hub/Dockerfile", "FROM scratch\nCOPY Dockerfile /\n");
    let debian = format!("{hub}/library/debian:12");
    host.hoist(&["build", "--platform", "linux/arm64", "-t", &debian, "hub"]).ok();
    host.hoist(&["push", &debian]).ok();
    host.hoist(&["rmi", &debian]).ok();
    host.write("project/compose.yaml", PROJECT_YAML);
    host.write("project/Dockerfile", "FROM busybox\nCOPY page /page\n");
    host.write("project/page", "text\n");
    let person = ShellUser { host: &host };
    for line in USAGE_TABLE_ROWS {
        if let At(typed) = line.typed {
            typed(&person, line.says);
        }
    }
}

#[test]
fn lab_commands_in_the_usage_table_work() {
    for line in USAGE_TABLE_ROWS {
        if let InLab(typed) = line.typed {
            // This runs `hoist lab up` with the test's own directory.
            let lab = TestLab::up(&[]);
            typed(&lab, line.says);
        }
    }
}

#[test]
fn readme_quick_start_works() {
    let readme = page("README.md");
    let section = section(&readme, "Try it");
    const UP_COMMAND: &str = "cargo run -- up -f examples/hello/compose.yaml";
    const CURL_COMMAND: &str = "curl http://127.0.0.1:8080/";
    const DOWN_COMMAND: &str = "cargo run -- down -f examples/hello/compose.yaml";
    for said in [UP_COMMAND, CURL_COMMAND, "`-d`", DOWN_COMMAND, "`-v`"] {
        assert!(section.contains(said), "README.md, \"Try it\", no longer says {said:?}");
    }
    let host = TestHost::new();
    fs::create_dir(host.path().join("project")).unwrap();
    let person = ShellUser { host: &host };
    let up = UP_COMMAND.replace("cargo run --", "hoist").replace("examples", &root("examples"));
    person.interrupts(&up, |_| person.types(CURL_COMMAND).code == 0);
    assert_ne!(person.types(CURL_COMMAND).code, 0, "Ctrl-C stops it");
    let down = DOWN_COMMAND.replace("cargo run --", "hoist").replace("examples", &root("examples"));
    person.types(&format!("{up} -d")).ok();
    host.get("http://127.0.0.1:8080/");
    person.types(&down).ok();
    assert_ne!(person.types(CURL_COMMAND).code, 0);
    person.types(&format!("{down} -v")).ok();
}

/// The README's few measurements are copies, so they must change with the page that describes how they were taken.
#[test]
fn readme_measurements_match_their_source_page() {
    let (readme, figures) = (page("README.md"), page("docs/internals/figures.md"));
    let rows = rows(section(&readme, "What it costs"));
    assert!(!rows.is_empty(), "README.md has no figures");
    for (what, values) in rows {
        let row = format!("| {what} | {}", values.trim_end_matches([' ', '|']));
        assert!(figures.contains(&row), "docs/internals/figures.md has no row that begins with {row:?}");
    }
}

fn root(path: &str) -> String {
    format!("{}/{path}", env!("CARGO_MANIFEST_DIR"))
}

fn compose_file(person: &ShellUser<'_>, says: &[&str]) {
    person
        .interrupts(says[0], |said| said.contains("ready") && person.types("curl -s http://127.0.0.1:8080/").code == 0);
    person.types(says[1]).ok();
    assert_eq!(person.host.get("http://127.0.0.1:8080/"), "page\n");
    person.types(says[2]).ok();
    assert_eq!(person.types("hoist volume ls -q").ok(), "");
}

fn dry_run(person: &ShellUser<'_>, says: &[&str]) {
    let said = person.types(says[0]).ok();
    assert!(said.contains("web"), "{said}");
    assert_eq!(person.types("hoist ps -aq").ok(), "");
}

fn project(person: &ShellUser<'_>, says: &[&str]) {
    person.types("hoist up -d --wait").ok();
    assert!(person.types(says[0]).ok().contains("demo-web-1"));
    person.interrupts(&format!("hoist compose {}", says[1]), |said| said.contains("ready"));
    assert!(person.types(&format!("hoist compose {}", says[2])).ok().contains("httpd"));
    person.interrupts(&format!("hoist compose {}", says[3]), |said| said.contains("demo-web-1"));
    person.interrupts(&format!("hoist compose {}", says[4]), |said| {
        person.types("hoist restart -t 0 demo-web-1");
        said.contains("restart")
    });
    person.types("hoist down -v").ok();
}

fn apptainer(person: &ShellUser<'_>, says: &[&str]) {
    person.host.write("python/python3", "#!/bin/sh\necho ran $*\n");
    person.host.write("python/Dockerfile", "FROM busybox\nCOPY --chmod=755 python3 /bin/\n");
    person.types("hoist build -q -t python ../python && hoist save -o ../python.tar python && hoist rmi python").ok();
    let cache = "export APPTAINER_CACHEDIR=$PWD/../apptainer";
    person.types(&format!("{cache}; hoist apptainer build image.sif docker-archive:../python.tar")).ok();
    assert_eq!(person.types(&format!("{cache}; {}", says[0])).ok(), "ran train.py\n");
    fs::remove_file(person.host.path().join("project/image.sif")).unwrap();
}

fn dashboard(person: &ShellUser<'_>, says: &[&str]) {
    let link = person.types(says[0]).ok();
    assert!(person.types(&format!("curl -s '{}'", link.trim())).ok().contains("Signed in"), "{link}");
}

fn route(person: &ShellUser<'_>, says: &[&str]) {
    person.host.write("project/route.yaml", &format!("services:\n  web:\n    {}\n", says[0]));
    person.types("hoist up -d --wait -f compose.yaml -f route.yaml").ok();
    assert!(person.types(says[1]).ok().contains("shop.localhost"));
    assert!(wait_until(|| person.types("curl -sk https://shop.localhost/").stdout == "page\n"));
    person.types("hoist down -v").ok();
}

fn rollback(person: &ShellUser<'_>, says: &[&str]) {
    person.host.write("project/release.yaml", "services: {web: {environment: {RELEASE: new}}}\n");
    person.types("hoist up -d --wait && hoist up -d --wait -f compose.yaml -f release.yaml").ok();
    assert!(person.types(says[0]).ok().lines().count() > 2);
    person.types(says[1]).ok();
    assert!(!person.types("hoist compose exec -T web env").ok().contains("RELEASE"));
    person.types("hoist down -v").ok();
}

fn access(person: &ShellUser<'_>, says: &[&str]) {
    let rules = "{endpoint: '127.0.0.1:2378', registry: true, projects: {shop: {deploy: [ci]}}}";
    person.host.write("project/access.yaml", rules);
    person.types(says[0]).ok();
    assert!(person.types(says[1]).ok().contains("admin"));

    person.types(says[2]).ok();
    assert!(person.types(&format!("hoist {}", says[3])).ok().contains(" ci "));
    person.types(&format!("hoist {} ci && {} >../token", says[4], says[2])).ok();
}

fn token(person: &ShellUser<'_>, says: &[&str]) {
    person.host.write("shop/compose.yaml", "services: {web: {image: busybox, init: true, command: sleep 1000}}");
    person.types(&format!("cd ../shop; {}", says[0].replace('…', "$(cat ../token)"))).ok();
    person.types(&format!("cd ..; {} && hoist -c prod compose -p shop down && hoist context rm prod", says[1])).ok();
}

fn audit(person: &ShellUser<'_>, says: &[&str]) {
    let entries = person.types(says[0]).ok();
    assert!(entries.lines().any(|line| line.contains(" ci ") && line.contains("was brought up")), "{entries}");
}

fn pushed_images(person: &ShellUser<'_>, says: &[&str]) {
    let image = "127.0.0.1:2378/shop/web:1";
    person.types(&format!("hoist tag busybox {image} && hoist push {image} && hoist rmi {image}")).ok();

    assert!(person.types(says[0]).ok().contains("shop/web"));
    assert_eq!(person.types(&format!("hoist registry {}", says[2])).ok(), "");
    assert_eq!(person.types(&format!("hoist registry {} shop/web:1", says[1])).ok(), "shop/web:1\n");
    person.types("echo {} | hoist access rules -").ok();
}

fn notify(person: &ShellUser<'_>, says: &[&str]) {
    person.types(&says[0].replace("URL", "http://127.0.0.1:9/ops")).ok();
    assert!(person.types("hoist notify ls && hoist notify rm ops").ok().contains("ops"));
}

fn slurm(person: &ShellUser<'_>, says: &[&str]) {
    person
        .host
        .write("project/train.sh", "#!/bin/sh\n#SBATCH --container-image=busybox --job-name=batch\necho trained\n");
    let said = person.types(says[0]).ok();
    let id = said.split_whitespace().next_back().unwrap();
    assert!(person.types(&format!("hoist {}", says[1])).ok().contains("JOBID"));
    assert!(wait_until(|| person.types(&format!("hoist {} -j {id}", says[2])).ok().contains("COMPLETED")));
    assert!(person.types(&format!("hoist {} {id}", says[3])).ok().contains("COMPLETED"));
}

fn data(person: &ShellUser<'_>, says: &[&str]) {
    person.types("hoist up -d --wait").ok();
    assert!(person.types(says[0]).ok().contains("demo_data"));

    person.types("hoist down -v").ok();
    assert_eq!(person.types(says[1]).ok(), "demo_data\n");
    person.types("hoist volume rm demo_data").ok();
}

fn backup(person: &ShellUser<'_>, says: &[&str]) {
    person.types(&format!("hoist up -d --wait && {}", says[0].replace("ADDRESS", "$PWD/../offsite"))).ok();
    assert!(person.types(says[1]).ok().starts_with("Stored"));
    person.types("hoist down -v").ok();
}

fn config(person: &ShellUser<'_>, says: &[&str]) {
    let config = |flags: &str| person.types(&format!("{} {flags}", says[0])).ok();
    assert!(config("").contains("image: busybox"));
    assert!(config(says[1]).starts_with('{'));
    assert!(config(says[2]).to_uppercase().contains("NAME"));
    assert!(config(says[3]).starts_with("web "));
}

fn build(person: &ShellUser<'_>, says: &[&str]) {
    person.types(says[0]).ok();
    assert_eq!(person.types("hoist run --rm app cat /page").ok(), "text\n");
    person.types(&format!("{} -t other .", says[1])).ok();
    person.types("hoist image inspect other").ok();
    person.types(&format!("{} -f", says[2])).ok();
}

/// The image's `python` is a shell, which is enough for this training script.
fn jobs(person: &ShellUser<'_>, says: &[&str]) {
    person.host.write("project/trainer/Dockerfile", "FROM busybox\nCOPY --chmod=755 python /bin/\nCOPY train.py /\n");
    person.host.write("project/trainer/python", "#!/bin/sh\nexec sh \"$@\"\n");
    person.host.write("project/trainer/train.py", "echo trained; exec sleep 1000\n");
    person.types("hoist build -t trainer trainer").ok();
    let id = person.types(says[0]).ok().trim().to_owned();
    let logs = || person.types(&format!("hoist job logs {id}")).stdout;
    assert!(wait_until(|| logs().contains("trained")), "{}", person.types(says[1]).stdout);
    assert!(person.types(says[1]).ok().contains("trainer"));
    person.types(says[2]).ok();
    assert!(person.interrupts(says[3], |said| said.contains("lab.example/gpu")).contains("gpu"));
    person.types(says[4]).ok();
    person.types(&format!("hoist job cancel {id}")).ok();
}

/// The cluster's tests open a real Jupyter; this image has none, and the error must say so.
fn session(person: &ShellUser<'_>, says: &[&str]) {
    person.types(&says[0].replace("IMAGE", "busybox")).ok();
    assert!(person.types(says[1]).ok().contains("Host *.hoist"));
    assert!(person.types(says[2]).fails(1).contains("jupyter: not found"));
    person.types("hoist session stop dev && hoist session rm dev").ok();
}

/// If CRIU is missing or not supported by the kernel, the error must name it.
fn checkpoint(person: &ShellUser<'_>, says: &[&str]) {
    let script = "i=0; while :; do i=$((i+1)); echo $i; sleep 1; done";
    person.types(&format!("hoist run -d --name web busybox sh -c '{script}'")).ok();
    let done = person.types(says[0]);
    if done.code == 0 {
        person.types(says[1]).ok();
    } else {
        assert!(done.stderr.to_lowercase().contains("criu"), "{}", done.stderr);
        let done = person.types(says[1]);
        assert!(done.code == 1 && done.stderr.contains("noon"), "{}", done.stderr);
    }
    person.types("hoist rm -f web").ok();
}

fn run_one(person: &ShellUser<'_>, says: &[&str]) {
    let done = person.types_at_a_terminal(says[0], "echo $((40+2)); exit 5\\n");
    assert!(done.stdout.contains("42"), "{}", done.stdout);
    assert_eq!(done.code, 5);
}

fn platforms(person: &ShellUser<'_>, says: &[&str]) {
    person.types(says[0]).ok();
    assert_eq!(person.types("hoist image inspect -f '{{.Architecture}}' debian:12").ok(), "arm64\n");
    assert!(person.types(&format!("hoist {}", says[1])).ok().contains("busybox"));
    let native = "linux/$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')";
    let save = format!("hoist {} {} {native} -o app.tar app && test -s app.tar", says[2], says[5]);
    person.types(&save).ok();
    person
        .types(&format!(
            "hoist tag app 127.0.0.1:5000/app && hoist {} {} {native} 127.0.0.1:5000/app",
            says[3], says[5]
        ))
        .ok();
    person.types(&format!("hoist {} {} {native} 127.0.0.1:5000/app", says[4], says[5])).ok();
}

fn as_docker(person: &ShellUser<'_>, says: &[&str]) {
    person.types("hoist run -d --name web busybox sh -c 'echo hello; exec sleep 1000'").ok();
    assert!(person.types(says[0]).ok().contains("web"));
    assert!(person.types(&format!("hoist {}", says[1])).ok().contains("busybox"));
    assert_eq!(person.types(&format!("hoist {} web echo in", says[2])).ok(), "in\n");
    assert!(wait_until(|| person.types(&format!("hoist {} web", says[3])).ok() == "hello\n"));
    person.types(&format!("hoist {} page web:/tmp/page && hoist exec web test -f /tmp/page", says[4])).ok();
    assert!(person.types(&format!("hoist {} ls", says[5])).ok().contains("bridge"));
    person.types(&format!("hoist {} create vol && hoist {} rm vol", says[6], says[6])).ok();
    person.types("hoist rm -f web").ok();
}

fn dockers_client(person: &ShellUser<'_>, says: &[&str]) {
    let export = says[0].replace("/run/hoist", &person.host.run_root().display().to_string());
    assert!(person.types(&format!("{export}; docker images")).ok().contains("busybox"));
}

fn elsewhere(person: &ShellUser<'_>, says: &[&str]) {
    let script = "mkdir -p tls && cd tls
openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=127.0.0.1 -days 2";
    person.types(script).ok();
    let mut create = says[0].replacen('…', "127.0.0.1", 1);
    for file in ["ca", "cert", "key"] {
        let name = if file == "ca" { "cert" } else { file };
        create = create.replacen('…', &format!("tls/{name}.pem"), 1);
    }
    person.types(&create).ok();
    // Nobody listens at the context's address, which the error must contain.
    let said = person.types(&format!("unset HOIST_HOST DOCKER_HOST; {}", says[1])).fails(1);
    assert!(said.contains("127.0.0.1:2376"), "{said}");
}

fn oci(person: &ShellUser<'_>, says: &[&str]) {
    person
        .types("mkdir -p box/rootfs && hoist create --name files busybox && hoist export files | tar -x -C box/rootfs")
        .ok();
    person.types("cd box && hoist oci spec && sed -i 's/\"sh\"/\"hostname\"/; s/\"terminal\": true/\"terminal\": false/' config.json").ok();
    let line = says[0].replace('…', "--bundle box readme-box");
    assert_eq!(person.types(&format!("HOIST_OCI_ROOT=$PWD/state {line}")).ok(), "hoist\n");
    let link = format!("ln -s $(command -v hoist) {} && ./{} --version", says[1], says[1]);
    assert!(person.types(&link).ok().contains("spec: 1."));
    person.types("hoist rm files").ok();
}

/// The lab covers a second machine. Without an address, joining reports that it is missing.
fn cluster(person: &ShellUser<'_>, says: &[&str]) {
    assert!(person.types(says[0]).ok().contains("join"));
    assert_ne!(person.types(says[1]).code, 0);
    person.types(&format!("{} -d --wait && hoist down -v", says[2])).ok();
    let create = says[3].replace('…', "--name page --detach=false busybox httpd -f -p 80");
    person.types(&create).ok();
    person.host.get("http://127.0.0.1:8080/nothing");
    person.types("hoist service rm page && hoist swarm leave --force").ok();
}

fn lab(lab: &TestLab, says: &[&str]) {
    let typed = |line: &str| {
        let own = std::path::Path::new(HOIST).parent().expect("the program is in a directory").display().to_string();
        let path = format!("{own}:{}", std::env::var("PATH").unwrap_or_default());
        run(lab.command("sh").args(["-c", line]).env("PATH", path))
    };
    let nodes = typed(says[1]).ok();
    assert!(nodes.contains("Leader") && nodes.contains("w1"), "{nodes}");
    typed(says[2]).ok();
    typed(says[3]).ok();
    assert_eq!(lab.leftovers(), [] as [String; 0]);
}
