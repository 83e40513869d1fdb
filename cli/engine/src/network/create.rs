//! `hoist network create`

use std::{collections::BTreeMap, net::IpAddr};

use hoist_args::network::CreateArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    spec::{SpecError, key_values},
};
use hoist_docker::dto::network::{ConfigFrom, Ipam, IpamConfig, NetworkCreateRequest, NetworkCreateResponse};

/// Creates a network and prints its ID.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: CreateArgs) -> CommandResult {
    let created: NetworkCreateResponse =
        cx.client.post("/networks/create").json(&body(&args).map_err(SpecError::into_late_failure)?)?.answer().await?;
    if !created.warning.is_empty() {
        cx.printer.warn(created.warning);
    }
    cx.printer.line(created.id)?;
    Ok(Exit::OK)
}

fn body(args: &CreateArgs) -> Result<NetworkCreateRequest, SpecError> {
    Ok(NetworkCreateRequest {
        name: args.name.clone(),
        check_duplicate: false,
        driver: args.driver.clone(),
        scope: args.scope.clone().unwrap_or_default(),
        internal: args.internal,
        attachable: args.attachable,
        ingress: args.ingress,
        config_only: args.config_only,
        config_from: args.config_from.clone().map(|network| ConfigFrom { network }),
        enable_ipv4: args.ipv4,
        enable_ipv6: args.ipv6,
        options: key_values("opt", &args.opts, '=')?,
        labels: key_values("label", &args.labels, '=')?,
        ipam: Some(Ipam {
            driver: args.ipam_driver.clone(),
            options: Some(key_values("ipam-opt", &args.ipam_opts, '=')?),
            config: pools(args)?,
        }),
    })
}

/// Returns the subnets, each with the range, gateway and addresses that it contains.
fn pools(args: &CreateArgs) -> Result<Vec<IpamConfig>, SpecError> {
    let mut pools = args
        .subnets
        .iter()
        .map(|text| {
            let subnet =
                Subnet::parse(text).ok_or_else(|| SpecError::value("subnet", text, "expected ADDRESS/BITS"))?;
            Ok((subnet, IpamConfig { subnet: text.clone(), ..IpamConfig::default() }))
        })
        .collect::<Result<Vec<_>, SpecError>>()?;
    for text in &args.ip_ranges {
        let range = Subnet::parse(text).ok_or_else(|| SpecError::value("ip-range", text, "expected ADDRESS/BITS"))?;
        place("ip-range", text, &mut pools, range.address, |pool| &mut pool.ip_range)?;
    }
    for gateway in &args.gateways {
        let text = gateway.to_string();
        place("gateway", &text, &mut pools, *gateway, |pool| &mut pool.gateway)?;
    }
    let auxiliary: BTreeMap<String, String> = key_values("aux-address", &args.aux_addresses, '=')?;
    for (name, address) in auxiliary {
        let ip: IpAddr = address.parse().map_err(|_| SpecError::value("aux-address", &address, "not an IP address"))?;
        let (_, pool) = pools
            .iter_mut()
            .find(|(subnet, _)| subnet.contains(ip))
            .ok_or_else(|| SpecError::value("aux-address", &address, "not in any subnet"))?;
        pool.auxiliary.insert(name, address);
    }
    Ok(pools.into_iter().map(|(_, pool)| pool).collect())
}

fn place(
    flag: &'static str,
    text: &str,
    pools: &mut [(Subnet, IpamConfig)],
    address: IpAddr,
    field: fn(&mut IpamConfig) -> &mut String,
) -> Result<(), SpecError> {
    let (_, pool) = pools
        .iter_mut()
        .find(|(subnet, _)| subnet.contains(address))
        .ok_or_else(|| SpecError::value(flag, text, "not in any --subnet"))?;
    if !field(pool).is_empty() {
        return Err(SpecError::value(flag, text, "only one value is allowed per subnet"));
    }
    text.clone_into(field(pool));
    Ok(())
}

struct Subnet {
    address: IpAddr,
    bits: u32,
}

impl Subnet {
    fn parse(text: &str) -> Option<Self> {
        let (address, bits) = text.split_once('/')?;
        let address: IpAddr = address.parse().ok()?;
        let bits = bits.parse().ok().filter(|bits| *bits <= if address.is_ipv4() { 32 } else { 128 })?;
        Some(Self { address, bits })
    }

    fn contains(&self, other: IpAddr) -> bool {
        match (self.address, other) {
            (IpAddr::V4(a), IpAddr::V4(b)) => {
                let mask = u32::MAX.checked_shl(32 - self.bits).unwrap_or(0);
                (a.to_bits() ^ b.to_bits()) & mask == 0
            }
            (IpAddr::V6(a), IpAddr::V6(b)) => {
                let mask = u128::MAX.checked_shl(128 - self.bits).unwrap_or(0);
                (a.to_bits() ^ b.to_bits()) & mask == 0
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::{Value, json};

    use super::*;
    use hoist_args::{Cli, Command, network::NetworkCommand};

    fn made(line: &str) -> Result<Value, SpecError> {
        match Cli::try_parse_from(line.split_whitespace()).unwrap().command {
            Command::Network { command: NetworkCommand::Create(args) } => Ok(json!(body(&args)?)),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn ipam_options_are_grouped_by_containing_subnet() {
        let line = "hoist network create --subnet 10.9.0.0/16 --subnet fd00::/64 --gateway fd00::1,10.9.0.1 --ip-range 10.9.8.0/24 --aux-address a=10.9.0.5 --ipv6 net";
        let body = made(line).unwrap();
        assert_eq!(
            body["IPAM"]["Config"],
            json!([{"Subnet": "10.9.0.0/16", "IPRange": "10.9.8.0/24", "Gateway": "10.9.0.1", "AuxiliaryAddresses": {"a": "10.9.0.5"}},
                   {"Subnet": "fd00::/64", "Gateway": "fd00::1"}])
        );
        assert_eq!(body["EnableIPv6"], json!(true));
        assert!(
            made("hoist network create --gateway 10.0.0.1 net")
                .unwrap_err()
                .to_string()
                .contains("not in any --subnet")
        );
        assert!(made("hoist network create --subnet 10.0.0.0 net").is_err());
    }
}
