//! The packages that `contrib/package` builds: their content, their man pages, and where the archive's installer puts
//! the files. `tests/vm/install` installs them on a machine with systemd.

use std::{env::consts::ARCH, fs, os::unix::fs::PermissionsExt, path::Path, process::Command};

use hoist_cli::commands::job::slurm;
use hoist_proto::protocol::Protocol;
use serde_json::{Value, json};

use crate::support::{HOIST, TestHost, run};

/// The options that install Hoist under other programs' names, each with those names.
const ALIAS_OPTIONS: [(&str, &[&str]); 3] = [
    ("docker", &["docker", "docker-compose"]),
    ("slurm", &slurm::SLURM_COMMAND_NAMES),
    ("apptainer", &["apptainer", "singularity", "run-singularity"]),
];

/// `contrib/release` links against glibc 2.28, and would fail at the end of its build.
#[test]
fn binary_uses_only_symbols_of_the_oldest_supported_glibc() {
    // Returns the symbols that are not weak, each with the minor number of its version.
    let symbols = |file: &str| -> Vec<(String, u32)> {
        let symbol = |line: &str| {
            let mut words = line.split_whitespace().rev();
            let (name, version) = (words.next()?, words.next()?.trim_matches(['(', ')']));
            Some((name.to_owned(), version.strip_prefix("GLIBC_2.")?.split('.').next()?.parse().ok()?))
        };
        let table = run(Command::new("objdump").args(["-T", file])).ok();
        table.lines().filter(|line| !(line.contains("*UND*") && line.contains(" w "))).filter_map(symbol).collect()
    };
    // The library keeps the older versions of its functions.
    let libraries = run(Command::new("ldd").arg(HOIST)).ok();
    let libraries = libraries.split_whitespace().filter(|word| word.starts_with('/'));
    let old: Vec<_> = libraries.flat_map(symbols).filter(|(_, minor)| *minor <= 28).map(|(name, _)| name).collect();
    // Older C libraries provide these symbols in their headers or in their static part.
    let is_elsewhere = |name: &str| {
        name.starts_with("__isoc23_")
            || ["stat", "fstat", "lstat", "fstatat", "mknod", "mknodat"].contains(&name.trim_end_matches("64"))
    };
    let mut missing = symbols(HOIST);
    assert!(missing.iter().any(|(name, _)| name == "malloc"), "{missing:?}");
    missing.retain(|(name, _)| !old.contains(name) && !is_elsewhere(name));
    assert_eq!(missing, []);
}

/// The linker flags in `.cargo/config.toml` must not weaken what Rust does by default.
#[test]
fn binary_is_position_independent_with_full_relro() {
    let headers = run(Command::new("readelf").args(["--program-headers", "--dynamic", HOIST])).ok();

    for mark in ["GNU_RELRO", "BIND_NOW", " PIE"] {
        assert!(headers.contains(mark), "no {mark} in {headers}");
    }
}

/// This is a single test, because building the packages takes most of the time.
#[test]
fn packages_contain_binary_units_completions_and_man_pages() {
    let dir = tempfile::tempdir().unwrap();
    // Strip the debug information, as packaging it would take most of the time.
    let program = dir.path().join("hoist");
    run(Command::new("strip").arg("-o").arg(&program).arg(HOIST)).ok();
    write_release_of_other_architecture(dir.path());
    let mut package = Command::new("contrib/package");
    package.arg(&program).arg(dir.path()).env("PACKAGE_LEVEL", "1").env("HOIST_DATA_ROOT", "/of/the/packager");
    let made = run(&mut package).ok();
    let packages: Vec<&str> = made.lines().collect();
    assert_eq!(packages.len(), 9, "{made}");

    let deb = |flag: &str, package: &str| run(Command::new("dpkg-deb").args([flag, package])).ok();
    let rpm = |flag: &str, package: &str| {
        run(Command::new("rpm").arg("--dbpath").arg(dir.path().join("db")).args(["-qp", flag, package])).ok()
    };
    check_format(
        &packages[1..5],
        |package| deb("--contents", package),
        "zsh/vendor-completions",
        "doc/hoist/copyright",
    );
    check_format(&packages[5..], |package| rpm("-lv", package), "zsh/site-functions", "licenses/hoist/LICENSE");
    assert!(deb("--field", packages[1]).contains("\nDepends: libc6 (>= 2."));
    assert!(rpm("--requires", packages[5]).contains("\nglibc >= 2."));
    // rpmbuild expands macros in scripts too.
    let setup = fs::read_to_string("contrib/setup.sh").unwrap();
    assert_eq!(rpm("--scripts", packages[5]).matches(&setup).count(), 3);

    run(Command::new("tar").args(["-xf", packages[0], "-C"]).arg(dir.path())).ok();
    let unpacked = Path::new(packages[0].trim_end_matches(".tar.gz"));
    let origin = match crate::support::source_commit() {
        Some((id, time)) => format!("Built from commit {id} of {time}."),
        None => "Built from an unknown commit.".to_owned(),
    };
    for about in
        [deb("--field", packages[1]), rpm("-i", packages[5]), fs::read_to_string(unpacked.join("VERSION")).unwrap()]
    {
        assert!(about.contains(env!("CARGO_PKG_VERSION")) && about.contains(&origin), "no {origin:?} in {about}");
    }

    if let Some((id, _)) = crate::support::source_commit() {
        check_revisions(packages[1], &rpm("--queryformat=%{RELEASE}", packages[5]), &id);
    }

    check_manifest(dir.path(), &packages);
    check_installer(&unpacked.join("install"), &dir.path().join("root"));
    check_man_pages(&unpacked.join("man"));
    check_installer_without_man_pages(unpacked, &dir.path().join("bare"));
    check_client(dir.path(), &dir.path().join("bare"));
    check_download(dir.path(), Path::new(packages[0]));
}

/// Adds the client to a release directory, for this machine and for a Mac. `full` has an installed daemon.
fn check_client(directory: &Path, full: &Path) {
    let manifest = || serde_json::from_slice::<Value>(&fs::read(directory.join("release.json")).unwrap()).unwrap();
    let before = manifest();

    let client = directory.join("client");
    run(Command::new("strip").arg("-o").arg(&client).arg(crate::support::client_binary())).ok();
    // Nothing here can link for macOS, so a header stands in for that binary.
    let for_mac = directory.join("for-mac");
    fs::write(&for_mac, b"\xcf\xfa\xed\xfe\x0c\0\0\x01").unwrap();
    fs::set_permissions(&for_mac, PermissionsExt::from_mode(0o755)).unwrap();
    for program in [&client, &for_mac] {
        let mut package = Command::new("contrib/package");
        package.arg(program).arg(directory).env("PACKAGE_NATIVE", &client);
        run(package.env("PACKAGE_LEVEL", "1").env("PACKAGE_EDITION", "client")).ok();
    }

    let after = manifest();
    let (clients, others): (Vec<Value>, Vec<Value>) =
        after["files"].as_array().unwrap().iter().cloned().partition(|file| file["package"] == "hoist-client");
    assert_eq!((clients.len(), &json!(others), &after["protocol"]), (2, &before["files"], &before["protocol"]));

    let mut host = TestHost::without_daemon();
    host.serve(&["busybox", "httpd", "-f", "-p", "127.0.0.1:8000", "-h", directory.to_str().unwrap()], 8000);
    let get = |root: &Path, words: &[&str]| {
        let mut command = host.command(concat!(env!("CARGO_MANIFEST_DIR"), "/contrib/get"));
        command.arg("http://127.0.0.1:8000").args(words).env("DESTDIR", root).env("no_proxy", "*");
        let path = format!("{}:/usr/bin:/bin", directory.join("bin").display());
        run(command.env("PATH", path))
    };
    let root = host.path().join("laptop");
    let installed = root.join("usr/local/bin/hoist");

    get(&root, &["--client"]).ok();
    assert!(run(Command::new(&installed).args(["oci", "list"])).fails(1).contains("only its client"));
    assert!(root.join("usr/local/share/man/man1/hoist-up.1.gz").exists());
    get(&root, &["--remove", "--client"]).ok();
    assert_eq!(run(Command::new("find").arg(&root).args(["-type", "f"])).ok(), "");

    assert!(get(full, &["--client"]).fails(1).contains("is the full Hoist"));
    run(Command::new(full.join("usr/local/bin/hoist")).args(["oci", "--help"])).ok();

    let uname = directory.join("bin/uname");
    fs::create_dir(directory.join("bin")).unwrap();
    fs::write(&uname, "#!/bin/sh\ncase $1 in -s) echo Darwin ;; -m) echo arm64 ;; esac\n").unwrap();
    fs::set_permissions(&uname, PermissionsExt::from_mode(0o755)).unwrap();
    get(&root, &[]).ok();
    assert_eq!(fs::read(installed).unwrap(), fs::read(for_mac).unwrap());
}

/// Writes what an earlier run has left: an archive that still exists, and the entry of one that does not.
fn write_release_of_other_architecture(directory: &Path) {
    let empty = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    let entry = |name: &str| {
        format!(
            r#"    {{"name": "{name}", "kind": "archive", "package": "hoist", "architecture": "other", "sha256": "{empty}"}}"#
        )
    };
    let version = env!("CARGO_PKG_VERSION");
    let files = [entry("kept.tar.gz"), entry("gone.tar.gz")].join(",\n");

    let manifest = format!("{{\n  \"version\": \"{version}\",\n  \"files\": [\n{files}\n  ]\n}}\n");
    fs::write(directory.join("release.json"), manifest).unwrap();
    fs::write(directory.join("kept.tar.gz"), "").unwrap();
}

/// Checks that the packages sort after those of an earlier commit, and after those whose versions had no commit.
fn check_revisions(deb: &str, rpm_release: &str, commit: &str) {
    let own = env!("CARGO_PKG_VERSION");
    let version = run(Command::new("dpkg-deb").args(["--field", deb, "Version"])).ok();
    assert_eq!(version.trim(), format!("{own}-{rpm_release}"));
    assert!(rpm_release.ends_with(&format!(".g{commit}")), "{rpm_release}");

    for earlier in [own.to_owned(), format!("{own}-1.20200101000000.gffffffff")] {
        run(Command::new("dpkg").args(["--compare-versions", version.trim(), "gt", &earlier])).ok();
    }
}

fn check_manifest(directory: &Path, packages: &[&str]) {
    let manifest: Value = serde_json::from_slice(&fs::read(directory.join("release.json")).unwrap()).unwrap();
    let (commit, date) = crate::support::source_commit().unwrap_or_default();
    assert_eq!(manifest["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!([&manifest["commit"], &manifest["date"]], [&commit, &date]);
    assert_eq!(manifest["protocol"], json!({"oldest": Protocol::OLDEST, "newest": Protocol::NEWEST}));
    let format = &manifest["data_format"];
    assert!(Path::new(&format!("tests/data/stored/format-{format}")).is_dir(), "{format}");

    let files = manifest["files"].as_array().unwrap();
    let described = |path: &str| {
        let file = files.iter().find(|file| directory.join(file["name"].as_str().unwrap()) == Path::new(path)).unwrap();
        ["kind", "package", "architecture"].map(|field| file[field].as_str().unwrap())
    };
    assert_eq!(files.len(), packages.len() + 1, "{files:#?}");
    assert_eq!(described(packages[0]), ["archive", "hoist", ARCH]);
    assert_eq!(described(packages[1]), ["deb", "hoist", ARCH]);
    assert_eq!(described(packages[2]), ["deb", "hoist-docker", "all"]);
    assert_eq!(described(packages[5]), ["rpm", "hoist", ARCH]);
    assert_eq!(described(packages[7]), ["rpm", "hoist-slurm", "all"]);

    let sums = fs::read_to_string(directory.join("SHA256SUMS")).unwrap();
    for file in files {
        let line = format!("{}  {}\n", file["sha256"].as_str().unwrap(), file["name"].as_str().unwrap());
        assert!(sums.contains(&line), "no {line} in {sums}");
    }
    let verified = run(Command::new("sha256sum").args(["--check", "SHA256SUMS"]).current_dir(directory)).ok();
    assert!(verified.contains("kept.tar.gz: OK") && verified.contains("release.json: OK"), "{verified}");
}

fn check_installer_without_man_pages(unpacked: &Path, root: &Path) {
    fs::remove_dir_all(unpacked.join("man")).unwrap();
    run(Command::new(unpacked.join("install")).env("DESTDIR", root)).ok();
    assert!(root.join("usr/local/bin/hoist").exists());
}

/// Installs with `contrib/get` from a server on the loopback interface of a namespace.
fn check_download(directory: &Path, archive: &Path) {
    let mut host = TestHost::new();
    host.serve(&["busybox", "httpd", "-f", "-p", "127.0.0.1:8000", "-h", directory.to_str().unwrap()], 8000);
    let get = |url: &str, root: &str| {
        let mut command = host.command(concat!(env!("CARGO_MANIFEST_DIR"), "/contrib/get"));
        run(command.args([url, "--docker"]).env("DESTDIR", host.path().join(root)).env("no_proxy", "*"))
    };

    let sums = directory.join("SHA256SUMS");
    fs::write(&sums, fs::read_to_string(&sums).unwrap().replace("  ", " *").replace('\n', " \r\n")).unwrap();
    get("http://127.0.0.1:8000/", "whole").ok();
    assert!(host.path().join("whole/usr/local/bin/docker").exists());

    let refusal = get("http://127.0.0.1:8000/other", "refused").fails(1);
    assert!(refusal.contains("cannot download http://127.0.0.1:8000/other/SHA256SUMS"), "{refusal}");

    fs::OpenOptions::new().write(true).open(archive).unwrap().set_len(1 << 20).unwrap();
    let refusal = get("http://127.0.0.1:8000", "refused").fails(1);
    assert!(refusal.contains("is damaged"), "{refusal}");
    assert!(!host.path().join("refused").exists());
}

/// Checks the main package of a format, and its packages of names.
fn check_format(packages: &[&str], list: impl Fn(&str) -> String, zsh: &str, licence: &str) {
    let listed = list(packages[0]);
    for file in [
        "/usr/bin/hoist",
        "/usr/lib/systemd/system/hoist.service",
        "/usr/lib/systemd/system/hoist.socket",
        "/usr/share/bash-completion/completions/hoist",
        "/usr/share/man/man1/hoist.1.gz",
        "/usr/share/man/man1/hoist-network-create.1.gz",
        &format!("/usr/share/{zsh}/_hoist"),
        &format!("/usr/share/{licence}"),
    ] {
        assert!(listed.lines().any(|line| line.ends_with(file)), "{file}: {listed}");
    }
    assert!(!listed.contains(" -> "), "other names are optional: {listed}");
    for (package, (option, names)) in packages[1..].iter().zip(ALIAS_OPTIONS) {
        assert!(package.contains(&format!("/hoist-{option}")), "{package}");
        let listed = list(package);
        assert_eq!(listed.matches(" -> ").count(), names.len(), "{listed}");
        assert!(names.iter().all(|name| listed.contains(&format!("/usr/bin/{name} -> hoist\n"))), "{listed}");
    }
}

/// Runs the archive's installer with a target directory.
fn check_installer(installer: &Path, root: &Path) {
    let bin = root.join("usr/local/bin");
    // An empty directory of the distribution, and another program with one of the names.
    fs::create_dir_all(root.join("usr/local/share/man")).unwrap();
    fs::create_dir_all(&bin).unwrap();
    fs::write(bin.join("squeue"), "Slurm's").unwrap();
    let state = || run(Command::new("sh").args(["-c", "find . | sort"]).current_dir(root)).ok();
    let install = |flags: &[&str]| run(Command::new(installer).args(flags).env("DESTDIR", root));
    let before = state();
    assert!(install(&["--docker", "--slurm"]).fails(1).contains("/usr/local/bin/squeue is another program"));
    assert_eq!(state(), before);
    install(&["--docker"]).ok();
    install(&["--remove"]).ok();
    assert_eq!(state(), before);

    fs::remove_file(bin.join("squeue")).unwrap();
    let before = state();
    install(&["--docker", "--slurm", "--apptainer"]).ok();
    // An upgrade keeps the names, and drops the pages of commands that are gone.
    let stale = root.join("usr/local/share/man/man1/hoist-former.1.gz");
    fs::write(&stale, "").unwrap();
    install(&[]).ok();
    assert!(!stale.exists() && stale.with_file_name("hoist-run.1.gz").exists());
    let version = |name: &str| run(Command::new(bin.join(name)).arg("--version")).ok();
    let own = env!("CARGO_PKG_VERSION");
    assert_eq!(version("hoist"), format!("hoist {own}\n"));
    assert!(version("docker").starts_with("Docker version ") && version("docker").contains(own));
    assert!(version("docker-compose").starts_with("Hoist Compose version "));
    assert!(version("singularity").starts_with("apptainer version "));
    assert!(ALIAS_OPTIONS.iter().flat_map(|(_, names)| *names).all(|name| bin.join(name).exists()));
    let unit = fs::read_to_string(root.join("etc/systemd/system/hoist.service")).unwrap();
    assert!(unit.contains("\nExecStart=/usr/local/bin/hoist daemon --host fd://\n"), "{unit}");
    let removed = install(&["--remove"]);
    assert_eq!((removed.code, removed.stderr.as_str()), (0, ""));
    assert_eq!(state(), before);
}

fn check_man_pages(pages: &Path) {
    let shell = |line: &str| run(Command::new("sh").args(["-c", line]).env("LC_ALL", "C.UTF-8").current_dir(pages));
    // Render all pages at once, because starting man for each of them takes too long.
    let all = shell("zcat *.gz | MANWIDTH=80 man --warnings=w -l -");
    assert_eq!((all.code, all.stderr.as_str()), (0, ""));
    assert!(!all.stdout.contains("/of/the/packager"));
    for reference in all.stdout.split_whitespace().filter_map(|word| word.strip_suffix("(1)")) {
        assert!(pages.join(format!("{}.1.gz", reference.to_lowercase())).exists(), "{reference}");
    }
    let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    for command in ["run", "ps", "service create", "apptainer exec", "compose up"] {
        let page = format!("MANWIDTH=2000 man -l hoist-{}.1.gz", command.replace(' ', "-"));
        let page = words(&shell(&page).ok());
        let help = run(Command::new(HOIST).env_clear().args(command.split(' ')).arg("--help")).ok();
        // Every flag, description and example is there as it is typed.
        for line in help.lines().filter(|line| line.starts_with(' ')) {
            assert!(page.contains(&words(&line.replace('…', "..."))), "{command}: {line}\n{page}");
        }
    }
}
