//! Follows the tutorials and the README's tour as they are written.
//!
//! A block after "Save this as `NAME`:" is a file. In a `console` block, a line that begins with `$ ` is a command, and the
//! other lines must be in its output, where `…` stands for anything.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

use crate::support::{
    HOIST, TestHost, busybox_tar,
    dockerd::Dockerd,
    machines::{ADMIN, TestMachines},
    postgres, run,
    site::TestSite,
    wait_until,
};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

#[test]
fn the_tutorial_of_the_first_project_works() {
    follow(&host_with_busybox(), &read("docs/tutorials/first-project.md"));
}

#[test]
fn the_tutorial_of_building_images_works() {
    follow(&host_with_busybox(), &read("docs/tutorials/building-images.md"));
}

#[test]
fn the_tutorial_of_three_machines_works() {
    let shared = tempfile::Builder::new().permissions(Permissions::from_mode(0o755)).tempdir().unwrap();
    run(Command::new("strip").arg("-o").arg(shared.path().join("hoist")).arg(HOIST)).ok();
    let mut machines = TestMachines::new(&["m1", "w1", "w2"], shared.path());

    let page = read("docs/tutorials/three-machines.md").replace("ssh://admin@", &format!("ssh://{ADMIN}@"));
    let (before, after) = page.split_once("Switch `w2` off.").unwrap();

    follow_on_laptop(&machines, before);
    machines.get_mut("w2").cut_power();
    follow_on_laptop(&machines, after);
}

#[test]
fn the_tutorial_of_https_works() {
    follow(&TestHost::new(), &read("docs/tutorials/https.md"));
}

#[test]
fn the_tutorial_of_deploying_from_ci_works() {
    follow(&TestHost::new(), &read("docs/tutorials/deploying-from-ci.md"));
}

#[test]
fn the_tutorial_of_moving_from_docker_works() {
    let host = TestHost::new();
    let docker = Dockerd::start(&host);
    docker.import_postgres("postgres:17");
    follow(&host, &read("docs/tutorials/moving-from-docker.md"));
}

#[test]
fn the_tutorial_of_the_gpu_lab_works() {
    let site = TestSite::new();
    let shell = Shell { start: &|| site.command("sh"), work: site.path().join("work"), definitions: String::new() };
    busybox_tar(&site.in_home("busybox.tar"));

    // The page offers simulated machines in place of those that `node add` needs, and the test has no registry.
    let page = read("docs/tutorials/gpu-lab.md");
    let page: String = page.split_inclusive('\n').filter(|line| !line.contains(" node add ")).collect();
    let first_job = "$ hoist -c lab job run";
    shell.follow(&page.replacen(
        first_job,
        &format!("$ hoist -c lab import /home/busybox.tar busybox\n{first_job}"),
        1,
    ));
}

#[test]
fn the_production_example_works() {
    let host = TestHost::new();
    run(Command::new("cp").arg("-r").arg(Path::new(ROOT).join("examples/production")).arg(host.path().join("work")))
        .ok();

    // The test has no registry.
    let arguments = postgres::import_arguments(host.path(), "postgres:15-alpine");
    let quoted: Vec<String> = arguments.iter().map(|argument| format!("'{argument}'")).collect();
    let import = format!("$ for node in m1 m2 m3; do hoist -c lab-$node {}; done", quoted.join(" "));

    let page = read("examples/production/README.md");
    follow(&host, &page.replacen("$ admin() {", &format!("{import}\n$ admin() {{"), 1));
}

#[test]
fn the_tour_of_the_readme_works() {
    let mut host = host_with_busybox();
    let settings =
        host.write("daemon.json", r#"{"devices": {"lab.example/gpu": {"nodes": ["/dev/null", "/dev/full"]}}}"#);
    host.restart_with(&["--config-file", &settings.display().to_string()]);
    host.write(
        "work/compose.yaml",
        &read("examples/hello/compose.yaml").replace("\nservices:", "\nname: hello\nservices:"),
    );
    let readme = read("README.md");
    follow(&host, readme.split("\n## ").find(|section| section.starts_with("A short tour")).unwrap());
}

fn read(path: &str) -> String {
    fs::read_to_string(Path::new(ROOT).join(path)).unwrap()
}

fn host_with_busybox() -> TestHost {
    let host = TestHost::new();
    host.busybox();
    host
}

/// A reader's shell, which keeps its variables and functions from one command to the next.
struct Shell<'a> {
    /// Returns `sh` in the reader's directory, `work`.
    start: &'a dyn Fn() -> Command,
    work: PathBuf,
    definitions: String,
}

impl Shell<'_> {
    /// Returns whether a command succeeded, and all its output.
    fn run(&self, line: &str) -> (bool, String) {
        let done = run((self.start)().args(["-ec", &format!("{}{line}", self.definitions)]));
        (done.code == 0, done.stdout + &done.stderr)
    }

    fn follow(mut self, page: &str) {
        let parts: Vec<&str> = page.split("```").collect();
        assert!(parts.len() > 2, "the page has no blocks");
        for &[text, fenced] in parts.as_chunks().0 {
            let (language, block) = fenced.split_once('\n').unwrap();
            if language != "console" {
                let name = text.trim_end().strip_suffix("`:").and_then(|text| text.rsplit('`').next());
                let path = self.work.join(name.expect("the text names the file"));
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, block).unwrap();
                continue;
            }
            for command in format!("\n{block}").split("\n$ ").skip(1) {
                let lines: Vec<&str> = command.lines().collect();
                self.type_command(lines[0], &lines[1..]);
            }
        }
    }

    fn type_command(&mut self, line: &str, expected: &[&str]) {
        if ["=$(", "() {"].iter().any(|mark| line.split_once(mark).is_some_and(|(name, _)| !name.contains(' '))) {
            self.definitions += &format!("{line}\n");
            return;
        }
        let mut output = String::new();
        let mut attempt = || {
            let succeeded;
            (succeeded, output) = self.run(line);
            succeeded && expected.iter().all(|pattern| output.lines().any(|line| matches(pattern, line)))
        };
        // Read-only commands are retried, as a reader would if the state is not ready yet; commands that change the
        // state run once.
        let reading = ["curl", "ls", "ps", "logs", "sinfo", "squeue"];
        let only_reads = line.split(' ').any(|word| reading.contains(&word));
        let passed = if only_reads { wait_until(attempt) } else { attempt() };
        assert!(passed, "$ {line}\nexpected {expected:#?} in:\n{output}");
    }
}

impl Drop for Shell<'_> {
    fn drop(&mut self) {
        self.run("[ ! -e $HOIST_DATA_ROOT/lab/lab ] || hoist lab down");
    }
}

/// Whether a line contains the pattern's parts in order, however many spaces separate their words.
fn matches(pattern: &str, line: &str) -> bool {
    let squeeze = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let line = squeeze(line);
    pattern.split('…').try_fold(line.as_str(), |rest, part| Some(rest.split_once(&squeeze(part))?.1)).is_some()
}

fn follow(host: &TestHost, page: &str) {
    let work = host.path().join("work");
    fs::create_dir_all(&work).unwrap();
    let start = || {
        let (hoist, own) = (Path::new(HOIST).parent().unwrap(), host.path().join("bin"));
        let path = format!("{}:{}:{}", hoist.display(), own.display(), std::env::var("PATH").unwrap());
        let mut command = host.command("sh");
        command.current_dir(&work).env("PATH", path).env_remove("HOIST_HOST");
        command.env("HOIST_DATA_ROOT", host.data_root()).env("HOIST_RUN_ROOT", host.run_root());
        command
    };
    Shell { start: &start, work: work.clone(), definitions: String::new() }.follow(page);
}

fn follow_on_laptop(machines: &TestMachines, page: &str) {
    let home = format!("/home/{ADMIN}");
    let start = || {
        let mut command = machines.laptop().command("setpriv");
        command.args(["--reuid", ADMIN, "--regid", ADMIN, "--init-groups", "sh"]).env("HOME", &home);
        command
    };
    Shell { start: &start, work: machines.laptop().path(&home), definitions: "cd; PATH=$PATH:/mnt\n".into() }
        .follow(page);
}
