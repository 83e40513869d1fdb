//! The flags of `node add`, checked before any machine is contacted.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    path::Path,
};

use hoist_args::node::{AddArgs, NodeRole};
use hoist_cli_base::{client::SshHost, failure::Failure};
use sha2::{Digest, Sha256};

use crate::prompt::parse_address;

#[derive(Debug)]
pub(super) struct AddOptions {
    pub(super) addresses: Vec<SshHost>,
    pub(super) role: NodeRole,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) advertise_address: Option<String>,
    pub(super) settings: Option<DaemonSettings>,
}

/// The file of `--daemon-json`.
#[derive(Debug)]
pub(super) struct DaemonSettings {
    /// Every line ends with a line feed, as on the machine.
    pub(super) text: String,
    pub(super) data_root: Option<String>,
}

impl AddOptions {
    pub(super) fn new(args: &AddArgs) -> Result<Self, Failure> {
        let addresses = args.addresses.iter().map(|text| parse_address(text)).collect::<Result<Vec<_>, _>>()?;

        let mut seen = BTreeSet::new();
        if let Some(twice) = addresses.iter().find(|address| !seen.insert(address.to_string())) {
            return Err(Failure::usage(format!("{twice} is listed twice")));
        }

        if addresses.len() > 1 && args.advertise_addr.as_deref().and_then(parse_ip).is_some() {
            return Err(Failure::usage("several machines cannot advertise the same address")
                .hint("give --advertise-addr the name of an interface, or add one machine at a time"));
        }

        let role = match (args.role, &args.init) {
            (Some(NodeRole::Worker), Some(_)) => {
                return Err(Failure::usage("the machine of --init cannot be a worker"));
            }
            (_, Some(_)) => NodeRole::Manager,
            (role, None) => role.unwrap_or(NodeRole::Worker),
        };

        Ok(Self {
            addresses,
            role,
            labels: args.labels.iter().map(|text| parse_label(text)).collect::<Result<_, _>>()?,
            advertise_address: args.advertise_addr.clone(),
            settings: args.daemon_json.as_deref().map(DaemonSettings::read).transpose()?,
        })
    }

    /// Returns `None` for the name of an interface.
    pub(super) fn advertised_ip(&self) -> Option<IpAddr> {
        parse_ip(self.advertise_address.as_deref()?)
    }
}

fn parse_ip(text: &str) -> Option<IpAddr> {
    text.parse().or_else(|_| text.parse::<SocketAddr>().map(|address| address.ip())).ok()
}

fn parse_label(text: &str) -> Result<(String, String), Failure> {
    match text.split_once('=').unwrap_or((text, "")) {
        ("", _) => Err(Failure::usage(format!("invalid --label {text:?}: expected KEY[=VALUE]"))),
        (key, value) => Ok((key.to_owned(), value.to_owned())),
    }
}

impl DaemonSettings {
    fn read(path: &Path) -> Result<Self, Failure> {
        let content = hoist_toolbox::text_file::read(path)?;
        let settings: serde_json::Map<String, serde_json::Value> = hoist_toolbox::json::from_str(&content)
            .map_err(|error| Failure::usage(format!("invalid --daemon-json {}: {error}", path.display())))?;

        Ok(Self {
            text: content.lines().flat_map(|line| [line, "\n"]).collect(),
            data_root: settings.get("data-root").and_then(|value| value.as_str()).map(str::to_owned),
        })
    }

    pub(super) fn digest(&self) -> String {
        hoist_toolbox::hex(&Sha256::digest(&self.text))
    }
}
