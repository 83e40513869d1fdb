//! What the main commands show on a terminal of 80 columns.

use crate::support::{HOIST, TestHost, run, wait_until};

/// Returns the lines on the screen, after checking that none has wrapped or was cut, and that no colour code is visible.
#[track_caller]
fn screen(host: &TestHost, line: &str) -> String {
    let line = format!("stty cols 80 rows 300; {HOIST} {line}");
    let output =
        run(host.command("script").args(["-qec", &line, "/dev/null"]).env("TERM", "xterm").env_remove("NO_COLOR"));
    let mut terminal = vt100::Parser::new(300.try_into().unwrap(), 80.try_into().unwrap(), 0);
    terminal.process(output.stdout.as_bytes());
    let (screen, text) = (terminal.screen(), terminal.screen().contents());
    assert!(!text.contains("\\x1b") && (line.ends_with("--help") || !text.contains("… ")), "{line}:\n{text}");
    assert!(line.ends_with("check") || (0..300).all(|row| !screen.row_wrapped(row)), "{line}:\n{text}");
    text
}

#[test]
fn the_main_commands_fit_and_keep_names_ports_and_reasons() {
    let host = TestHost::new();
    host.busybox();
    let service = "{image: busybox, init: true, command: sh -c 'exec sleep 1000', ports: ['127.0.0.1:18473:8080']}";
    host.write("compose.yaml", &format!("name: shop\nservices:\n  storefront: {service}\n"));
    screen(&host, "up -d");
    for line in ["ps", "compose ps"] {
        let text = screen(&host, line);
        assert!(text.contains("127.0.0.1:18473->8080/tcp") && text.contains("shop-storefront-1"), "{text}");
    }
    assert!(screen(&host, "stats --no-stream").contains("shop-storefront-1"));
    for name in ["shop-storefront-1", "shop_storefront.1"] {
        assert!(host.hoist(&["explain", name]).ok().contains("is running"), "{name}");
    }
    host.hoist(&["job", "submit", "--name", "first", "--hold", "busybox", "true"]).ok();
    host.hoist(&["job", "submit", "--name", "second", "--after", "1", "busybox", "true"]).ok();
    let reason = || host.hoist(&["job", "ls", "--format", "{{.Reason}}"]).ok().lines().last().unwrap().to_owned();
    assert!(wait_until(|| reason().contains('1')));
    assert!(screen(&host, "job ls").contains(&reason()));
    assert!(screen(&host, "system check").contains("ok "));
    for line in ["--help", "up --help", "run --help", "job submit --help", "images", "network ls", "system df", "down"]
    {
        screen(&host, line);
    }
}

#[test]
fn an_endless_file_is_refused_at_its_limit() {
    let host = TestHost::new();
    for (line, limit) in [
        ("compose -f /dev/zero config", "8 MiB"),
        ("job submit --script /dev/zero busybox", "4 MiB"),
        ("sbatch /dev/zero", "4 MiB"),
        ("secret create endless /dev/zero", "1 MiB"),
        ("run --env-file /dev/zero busybox", "8 MiB"),
    ] {
        let said = host.other("sh", &["-c", &format!("ulimit -d 1000000; {HOIST} {line}")]);
        assert!(said.code != 0 && said.stderr.contains(&format!("larger than {limit}")), "{line}: {}", said.stderr);
    }
}
