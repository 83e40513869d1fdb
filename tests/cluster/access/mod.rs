//! Users who are no admins: tokens, roles, what a project may ask for, the audit log and the registry.

mod accounts;
mod audit;
mod confinement;
mod data;
mod deploying;
mod registry;
mod route_table;
mod tokens;

use std::{
    fs,
    ops::Deref,
    path::{Path, PathBuf},
    process::Command,
};

use crate::support::{CommandOutput, HOIST, run, shop::ShopLab, wait_until};

/// Where `m1` takes tokens.
const ENDPOINT: &str = "10.213.0.1:2378";

const RULES: &str = "
endpoint: 10.213.0.1:2378
registry: true
admins: [boss]
projects:
  shop: {view: [support], deploy: [ci], hosts: [shop.localhost], ports: [8080]}
  billing: {deploy: [bea], hosts: [billing.localhost], ports: [9090]}
  'pr-*': {deploy: [ci], hosts: ['*.preview.localhost']}
";

/// A service that ends at once when it is told to.
const IDLE: &str = "image: busybox, init: true, command: sleep 1000";

/// A cluster with access rules. Its managers have the image `busybox`.
struct Team(ShopLab);

impl Deref for Team {
    type Target = ShopLab;

    fn deref(&self) -> &ShopLab {
        &self.0
    }
}

impl Team {
    fn new(managers: usize, workers: usize) -> Self {
        Self::in_lab(ShopLab::new(managers, workers), managers)
    }

    fn in_lab(lab: ShopLab, managers: usize) -> Self {
        let team = Self(lab);
        for number in 2..=managers {
            team.at(&format!("m{number}"), "import root.tar busybox").ok();
        }

        team.set_rules(RULES);
        (1..=managers).for_each(|number| team.wait_for_endpoint(number));
        team
    }

    fn set_rules(&self, rules: &str) {
        self.write("access.yaml", rules);
        self.m1("access rules access.yaml").ok();
    }

    #[track_caller]
    fn wait_for_endpoint(&self, manager: usize) {
        let url = format!("https://10.213.0.{manager}:2378/_ping");
        assert!(wait_until(|| run(self.command("curl").args(["-sk", &url])).code == 0));
    }

    /// A command that succeeds must not have tried anything beyond its role, or refusals would mean nothing to an admin.
    #[track_caller]
    fn assert_nothing_was_refused(&self) {
        assert_eq!(self.m1("timeline --kind refusal --format json").ok(), "");
    }

    /// Creates a token, and a directory for the user that is named after their project.
    fn user(&self, name: &str, project: &str) -> Holder<'_> {
        let directory = self.path().join(name).join(project);
        fs::create_dir_all(&directory).unwrap();

        let token = self.m1(&format!("token create {name}")).ok().trim().to_owned();
        Holder { team: self, token, directory }
    }
}

/// Someone outside the cluster who has a token and nothing else.
struct Holder<'a> {
    team: &'a Team,
    token: String,
    directory: PathBuf,
}

impl Holder<'_> {
    fn command(&self, script: &str) -> Command {
        let path = format!("{}:{}", Path::new(HOIST).parent().unwrap().display(), std::env::var("PATH").unwrap());
        let mut command = self.team.command("sh");
        command.args(["-ec", script]).current_dir(&self.directory);
        command.env("PATH", path).env("HOME", self.directory.parent().unwrap()).env("HOIST_TOKEN", &self.token);
        command
    }

    fn sh(&self, script: &str) -> CommandOutput {
        run(&mut self.command(script))
    }

    fn hoist(&self, line: &str) -> CommandOutput {
        self.sh(&format!("hoist {line}"))
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.directory.join(name), text).unwrap();
    }

    fn up(&self, file: &str) -> CommandOutput {
        self.write("compose.yaml", file);
        self.hoist("up -d")
    }

    #[track_caller]
    fn wait_for(&self, line: &str, text: &str) {
        assert!(wait_until(|| self.hoist(line).stdout.contains(text)), "no {text:?}");
    }

    /// Runs a command that must fail with a text in its error.
    #[track_caller]
    fn is_refused(&self, line: &str, text: &str) {
        let done = self.hoist(line);
        assert!(done.code != 0 && done.stderr.contains(text), "{line}: no {text:?} in {done:#?}");
    }

    /// Returns the status of a request to `m1`.
    fn status(&self, method: &str, path: &str) -> String {
        let flags = "-sk -o /dev/null -w '%{http_code}' -H \"Authorization: Bearer $HOIST_TOKEN\"";
        self.sh(&format!("curl {flags} -X {method} 'https://{ENDPOINT}{path}'")).stdout
    }

    fn id(&self) -> &str {
        self.token.split('-').nth(3).unwrap()
    }

    fn secret(&self) -> &str {
        self.token.split(['-', '@']).nth(4).unwrap()
    }
}
