//! Files that users and their editors save in different ways have the same meaning in every command that reads them.

use std::{fs, path::Path, process::Command};

const HOIST: &str = env!("CARGO_BIN_EXE_hoist");

/// Encodes a string the way an editor saves it.
type EncodeFn = fn(&str) -> Vec<u8>;

const EDITOR_ENCODINGS: &[(&str, EncodeFn)] = &[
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
fn project_loads_identically_in_every_encoding() {
    let compose =
        "name: saved\nservices:\n  web:\n    image: $IMAGE\n    env_file: web.env\n    labels:\n      city: Zürich\n";
    let mut expected = None;
    for (editor, save) in EDITOR_ENCODINGS {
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
fn daemon_settings_load_identically_in_every_encoding() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("daemon.json");
    let validate = ["daemon", "--validate", "--config-file", path.to_str().unwrap()];
    for (editor, save) in EDITOR_ENCODINGS {
        fs::write(&path, save("{\n  \"log-level\": \"info\"\n}\n")).unwrap();
        assert_eq!(hoist(directory.path(), &validate).as_deref(), Ok("configuration OK\n"), "{editor}");
        fs::write(&path, save("{\n  \"log-level\": \"loud\"\n}\n")).unwrap();
        let refusal = hoist(directory.path(), &validate).unwrap_err();
        assert!(refusal.contains("log-level") && refusal.contains("loud"), "{editor}: {refusal}");
    }
}

#[test]
fn legacy_encoding_is_reported_with_line_number() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("compose.yaml"), b"services:\n  web:\n    image: caf\xe9\n").unwrap();
    let refusal = hoist(directory.path(), &["compose", "config"]).unwrap_err();
    assert!(refusal.contains("compose.yaml, line 3: not UTF-8; save the file as UTF-8"), "{refusal}");
}
