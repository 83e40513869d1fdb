//! A second machine with its own daemon, connected by a direct link.

use std::future::Future;
use std::path::PathBuf;

use hoist_network::{Networks, NetworksConfig};

use super::TestNamespace;

pub const LOCAL_NODE_IP: &str = "198.51.100.1";
pub const REMOTE_NODE_IP: &str = "198.51.100.2";

/// The machine at the other end of the link.
pub struct RemoteTestMachine {
    pub inside: TestNamespace,
    /// A runtime whose threads start in the machine's namespace.
    runtime: Option<tokio::runtime::Runtime>,
    pub networks: Networks,
}

impl Drop for RemoteTestMachine {
    fn drop(&mut self) {
        // A failing test drops the runtime in a context where blocking is not allowed.
        self.runtime.take().unwrap().shutdown_background();
    }
}

impl RemoteTestMachine {
    pub fn new(root: PathBuf) -> Self {
        Self::with(root, |_| {})
    }

    /// Returns a machine whose daemon has other settings.
    pub fn with(root: PathBuf, change: impl FnOnce(&mut NetworksConfig) + Send) -> Self {
        let inside = TestNamespace::neighbour(&format!("{LOCAL_NODE_IP}/24"), &format!("{REMOTE_NODE_IP}/24"));
        let (runtime, networks) = inside.run(|| {
            let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
            let mut options = NetworksConfig::new(root.join("data"), root.join("run"));
            options.dns.servers = vec!["127.0.0.1".parse().unwrap()];
            change(&mut options);
            let networks = runtime.block_on(Networks::open(options)).unwrap();
            (runtime, networks)
        });
        Self { inside, runtime: Some(runtime), networks }
    }

    pub fn on<T: Send>(&self, call: impl Future<Output = T> + Send) -> T {
        self.inside.run(|| self.runtime.as_ref().unwrap().block_on(call))
    }

    /// Removes the pins that the machine has created.
    pub fn end(&self) {
        self.on(self.networks.reconcile(&[])).unwrap();
    }
}
