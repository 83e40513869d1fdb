//! Files that users and their editors save in different ways have the same meaning in every command that reads them.

use std::{fs, path::Path, process::Command};

const HOIST: &str = env!("CARGO_BIN_EXE_hoist");

/// The encoding with which an editor saves a text.
type Saved = fn(&str) -> Vec<u8>;

const EDITORS: &[(&str, Saved)] = &[
    ("Unix", |text| text.as_bytes().to_vec()),
    ("Notepad", |text| [b"\xef\xbb\xbf", text.replace('\n', "\r\n").as_bytes()].concat()),
    ("PowerShell", |text| {
        let units = text.replace('\n', "\r\n");
        [0xff, 0xfe].into_iter().chain(units.encode_utf16().flat_map(u16::to_le_bytes)).collect()
    }),
    ("an old Mac", |text| text.replace('\n', "\r").into_bytes()),
];

/// Runs a command in a directory; returns standard output, or standard error after a failure.
fn hoist(directory: &Path, args: &[&str]) -> Result<String, String> {
    let output = Command::new(HOIST).args(args).current_dir(directory).output().expect("hoist runs");
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

#[test]
fn a_project_means_the_same_whatever_saved_it() {
    let compose =
        "name: saved\nservices:\n  web:\n    image: $IMAGE\n    env_file: web.env\n    labels:\n      city: Zürich\n";
    let mut expected = None;
    for (editor, save) in EDITORS {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("compose.yaml", compose),
            (".env", "# the image\nIMAGE=nginx:1.27\n"),
            ("web.env", "GREETING=\"grüß Gott\"\nEMPTY=\n"),
        ] {
            fs::write(directory.path().join(name), save(text)).unwrap();
        }
        let config =
            hoist(directory.path(), &["compose", "config"]).unwrap_or_else(|error| panic!("{editor}: {error}"));
        assert!(config.contains("image: nginx:1.27") && config.contains("grüß Gott"), "{editor}: {config}");
        assert_eq!(&config, expected.get_or_insert_with(|| config.clone()), "{editor}");
    }
}

#[test]
fn settings_of_the_daemon_mean_the_same_whatever_saved_them() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("daemon.json");
    let validate = ["daemon", "--validate", "--config-file", path.to_str().unwrap()];
    for (editor, save) in EDITORS {
        fs::write(&path, save("{\n  \"log-level\": \"info\"\n}\n")).unwrap();
        assert_eq!(hoist(directory.path(), &validate).as_deref(), Ok("configuration OK\n"), "{editor}");
        fs::write(&path, save("{\n  \"log-level\": \"loud\"\n}\n")).unwrap();
        let refusal = hoist(directory.path(), &validate).unwrap_err();
        assert!(refusal.contains("log-level") && refusal.contains("loud"), "{editor}: {refusal}");
    }
}

#[test]
fn a_file_in_an_old_encoding_is_told_by_line() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("compose.yaml"), b"services:\n  web:\n    image: caf\xe9\n").unwrap();
    let refusal = hoist(directory.path(), &["compose", "config"]).unwrap_err();
    assert!(refusal.contains("compose.yaml, line 3: not UTF-8; save the file as UTF-8"), "{refusal}");
}
