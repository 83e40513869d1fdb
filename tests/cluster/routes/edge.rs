//! One machine whose routes lead to servers that run beside its daemon.

use serde_json::Value;

use super::client;
use crate::support::{CommandOutput, HOIST, TestHost};

/// The port of `tests/clients/backend.py`.
const BACKEND_PORT: u16 = 9000;

pub struct Edge(pub TestHost);

/// Returns a service that stands for the machine's own servers. The port of its first route must be open.
pub fn service(name: &str, routes: &[&str]) -> String {
    let routes = routes.join(", ");
    format!(
        "  {name}: {{image: busybox, init: true, command: sleep 1000, network_mode: host, x-hoist-route: [{routes}]}}\n"
    )
}

impl Edge {
    /// `settings` is the key `routes` of `daemon.json`.
    pub fn new(settings: &Value) -> Self {
        let mut host = TestHost::without_daemon();
        let config = host.write("daemon.json", &serde_json::json!({ "routes": settings }).to_string());
        host.try_start_daemon_with(HOIST, &["--config-file", config.to_str().unwrap()]).unwrap();

        host.busybox();
        host.serve(&["/usr/bin/python3", &client("backend.py"), &BACKEND_PORT.to_string()], BACKEND_PORT);
        Self(host)
    }

    #[track_caller]
    pub fn up(&self, services: &str, rest: &str) {
        self.0.write("compose.yaml", &format!("name: shop\nservices:\n{services}{rest}\n"));
        self.0.hoist(&["up", "-d", "--wait"]).ok();
    }

    pub fn shell(&self, script: &str) -> CommandOutput {
        self.0.other("bash", &["-ec", script])
    }

    pub fn curl(&self, arguments: &str) -> CommandOutput {
        self.shell(&format!("curl -gsS -m 40 --connect-to ::127.0.0.1: {arguments}"))
    }

    pub fn status(&self, arguments: &str) -> String {
        self.curl(&format!("-o /dev/null -w '%{{http_code}} %{{redirect_url}}' {arguments}")).stdout.trim().to_owned()
    }

    #[track_caller]
    pub fn head(&self, arguments: &str) -> String {
        self.curl(&format!("-o body -D - {arguments}")).ok()
    }

    #[track_caller]
    pub fn received(&self, arguments: &str) -> Value {
        let text = self.curl(arguments).ok();
        serde_json::from_str(&text).unwrap_or_else(|_| panic!("{arguments}: {text}"))
    }

    /// Sends bytes to port 80, and returns all that comes back until the proxy closes the connection.
    #[track_caller]
    pub fn exchange(&self, request: &str) -> String {
        self.0.write("request", request);
        self.shell("exec 3<>/dev/tcp/127.0.0.1/80; cat request >&3; timeout 100 cat <&3").ok()
    }

    /// Starts a server whose workers end with it.
    pub fn serve(&mut self, line: &str, port: u16) {
        self.0.serve(&["unshare", "--pid", "--kill-child", "bash", "-c", &format!("{line}; exit")], port);
    }

    /// Returns the command line of an nginx with these settings in its block `http`.
    pub fn nginx(&self, http: &str) -> String {
        let paths =
            ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path temp;")).concat();
        self.0.write(
            "nginx.conf",
            &format!("daemon off; user root; pid nginx.pid; events {{}} http {{ access_log off; {paths} {http} }}"),
        );
        "/usr/sbin/nginx -e stderr -p . -c nginx.conf".to_owned()
    }
}
