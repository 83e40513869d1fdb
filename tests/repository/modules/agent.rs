//! The parts of the agent that run on every machine. Each module only uses those above it.

use super::ModuleRules;

/// Pulls, stores, mounts and pushes images.
const IMAGE_MODULES: ModuleRules = ModuleRules {
    name: "image",
    folder: "agent/image/src",
    layered: true,
    table: &[
        ("tarball", &[]),
        ("unpack", &["tarball"]),
        ("overlay", &[]),
        ("archive", &["overlay", "tarball", "unpack"]),
        ("blocking", &[]),
        ("pipeline", &["tarball", "unpack"]),
        ("quota", &[]),
        ("store", &["blocking", "overlay", "unpack"]),
        ("images", &["archive", "blocking", "overlay", "pipeline", "quota", "store", "tarball", "unpack"]),
    ],
};

/// Builds images from Dockerfiles.
const BUILD_MODULES: ModuleRules = ModuleRules {
    name: "build",
    folder: "agent/build/src",
    layered: true,
    table: &[
        ("tree", &[]),
        ("worker", &[]),
        ("graph", &["tree", "worker"]),
        ("cache", &["tree", "worker"]),
        ("bases", &["graph", "worker"]),
        ("context", &[]),
        ("portable", &["worker"]),
        ("solve", &["cache", "graph", "portable", "tree", "worker"]),
        ("attest", &["cache", "graph", "solve", "tree", "worker"]),
        ("export", &["attest", "cache", "portable", "solve", "tree", "worker"]),
        ("builder", &["bases", "cache", "export", "graph", "portable", "solve", "worker"]),
    ],
};

/// Connects containers.
const NETWORK_MODULES: ModuleRules = ModuleRules {
    name: "network",
    folder: "agent/network/src",
    layered: true,
    table: &[
        ("ident", &[]),
        ("key", &[]),
        ("mac", &["ident"]),
        ("netns", &[]),
        ("echo", &["netns"]),
        ("port_range", &[]),
        ("subnet", &[]),
        ("error", &["mac", "port_range", "subnet"]),
        ("model", &["key", "mac", "subnet"]),
        ("files", &["model"]),
        ("netlink", &["mac", "model", "subnet"]),
        ("options", &["port_range", "subnet"]),
        ("ipam", &["error", "ident", "model", "options", "subnet"]),
        ("secure", &["ident", "key", "netlink", "netns"]),
        ("settings", &["error"]),
        ("store", &["error", "model"]),
        ("uplink", &["mac", "netlink"]),
        ("firewall", &["files", "mac", "model", "netlink", "subnet", "uplink"]),
        ("dns", &["error", "files", "firewall", "model", "netns", "options", "store"]),
        ("interfaces", &["firewall", "netlink"]),
        ("namespaces", &["netns", "uplink"]),
        ("ports", &["error", "ipam", "namespaces", "port_range"]),
        ("sandbox", &["dns", "ident", "netlink", "netns"]),
        ("lab", &["firewall", "mac", "netlink", "netns", "sandbox", "subnet"]),
        (
            "core",
            &[
                "dns",
                "echo",
                "error",
                "firewall",
                "ident",
                "ipam",
                "key",
                "mac",
                "model",
                "netlink",
                "netns",
                "options",
                "namespaces",
                "ports",
                "sandbox",
                "secure",
                "settings",
                "store",
                "subnet",
                "uplink",
            ],
        ),
        (
            "networks",
            &[
                "core",
                "dns",
                "echo",
                "error",
                "firewall",
                "key",
                "model",
                "netlink",
                "options",
                "namespaces",
                "subnet",
                "uplink",
            ],
        ),
    ],
};

/// Manages containers.
const ENGINE_MODULES: ModuleRules = ModuleRules {
    name: "engine",
    folder: "agent/engine/src",
    layered: true,
    table: &[
        ("apparmor", &[]),
        ("node_health", &[]),
        ("interned", &[]),
        ("log_store", &[]),
        ("error", &[]),
        ("events", &[]),
        ("metrics", &[]),
        ("model", &[]),
        ("files", &["error", "model"]),
        ("observe", &["error", "model"]),
        ("record", &["error", "model"]),
        ("logging", &["error", "record"]),
        ("rootfs", &["error", "model"]),
        ("run_dir", &[]),
        ("runtimes", &["error"]),
        ("secrets", &[]),
        ("selinux", &["error", "interned", "model"]),
        ("spec", &["apparmor", "error", "model", "record", "rootfs"]),
        ("defaults", &["error", "logging", "spec"]),
        ("io", &["error", "spec"]),
        ("container", &["error", "events", "interned", "io", "logging", "model", "record"]),
        ("streams", &[]),
        ("cluster_networks", &[]),
        ("cluster", &[]),
        (
            "inner",
            &[
                "cluster",
                "container",
                "defaults",
                "events",
                "io",
                "log_store",
                "metrics",
                "runtimes",
                "secrets",
                "selinux",
                "cluster_networks",
            ],
        ),
        ("incidents", &["container", "inner", "model"]),
        ("attach", &["error", "inner", "io", "model", "streams"]),
        (
            "build",
            &["apparmor", "error", "inner", "io", "model", "record", "rootfs", "run_dir", "selinux", "spec", "streams"],
        ),
        ("commit", &["error", "inner", "model"]),
        ("file_mounts", &["container", "error", "inner", "record", "rootfs", "spec"]),
        ("exec", &["apparmor", "container", "error", "inner", "io", "model", "record", "rootfs", "spec", "streams"]),
        ("monitor", &["container", "error", "exec", "inner", "model"]),
        ("links", &["container", "error", "inner", "record"]),
        (
            "lifecycle",
            &[
                "apparmor",
                "cluster",
                "container",
                "error",
                "events",
                "inner",
                "io",
                "links",
                "logging",
                "model",
                "record",
                "rootfs",
                "run_dir",
                "runtimes",
                "selinux",
                "spec",
                "cluster_networks",
            ],
        ),
        ("copy", &["container", "files", "inner", "lifecycle", "model", "rootfs"]),
        (
            "engine",
            &[
                "apparmor",
                "build",
                "cluster",
                "container",
                "error",
                "events",
                "files",
                "inner",
                "io",
                "lifecycle",
                "links",
                "log_store",
                "logging",
                "metrics",
                "model",
                "observe",
                "runtimes",
                "secrets",
                "selinux",
                "spec",
                "streams",
                "cluster_networks",
            ],
        ),
        ("job_files", &["engine", "error", "files", "lifecycle"]),
        ("job_signals", &["engine", "error", "exec", "model", "record"]),
        ("logs", &["container", "engine", "error", "inner", "io", "log_store", "model", "streams"]),
        ("query", &["container", "engine", "error", "inner", "lifecycle", "model", "observe", "record"]),
    ],
};

#[test]
fn image_store_modules_are_layered() {
    IMAGE_MODULES.check();
}

#[test]
fn builder_modules_are_layered() {
    BUILD_MODULES.check();
}

#[test]
fn network_modules_are_layered() {
    NETWORK_MODULES.check();
}

#[test]
fn engine_modules_are_layered() {
    ENGINE_MODULES.check();
}
