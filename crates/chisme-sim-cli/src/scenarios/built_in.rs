//! The built-in scenarios: the files of the folder `simulations` at build time.
//!
//! The crate has a link to that folder, so that its package contains them.

/// Lists names, each with the text of its file.
macro_rules! scenarios {
    ($($name:literal,)*) => {
        &[$(($name, include_str!(concat!("../../simulations/", $name, ".toml"))),)*]
    };
}

/// The built-in scenarios, sorted by name.
pub(crate) const BUILT_IN: &[(&str, &str)] = scenarios![
    "crashes/crash-all-but-one",
    "crashes/crash-most",
    "crashes/crash-one",
    "crashes/port-unreachable",
    "crashes/zone-loss",
    "data/messages",
    "data/records",
    "data/records-change",
    "dns/dns-faults",
    "dns/seeds-move",
    "dns/two-islands",
    "loss/loss-ten-minutes",
    "loss/loss80",
    "loss/steady-loss",
    "membership/address-reuse",
    "membership/clock-step-back",
    "membership/clocks-corrected",
    "membership/name-twice",
    "membership/replaced-while-frozen",
    "membership/restart-new-address",
    "membership/rolling-restart",
    "membership/scale-down",
    "membership/swapped-addresses",
    "networks/short-datagrams",
    "networks/subnet-closed-family",
    "networks/subnet-families-in-turn",
    "networks/subnet-nat",
    "networks/subnet-nat-pause",
    "networks/subnet-path-breaks",
    "networks/subnet-published-port",
    "networks/subnet-swarm",
    "networks/subnet-two-interfaces",
    "networks/subnet-virtual-seed",
    "networks/subnet-virtual-seed-two-networks",
    "networks/subnet-vpn",
    "networks/tcp-faults",
    "networks/wan",
    "papers/flipflop-ingress",
    "papers/lifeguard-detection",
    "papers/lifeguard-interval",
    "papers/swim-detection",
    "partitions/bridge",
    "partitions/long-partition",
    "partitions/majorities-ring",
    "partitions/one-link",
    "partitions/outage-heal",
    "partitions/partition-kinds",
    "partitions/split-half-heal",
    "partitions/split-sizes",
    "partitions/split-three-ways",
    "partitions/swizzle-clog",
    "pauses/busy-process",
    "pauses/pause-one-wakes",
    "pauses/slow-nodes",
    "pauses/starved-readers",
    "pauses/suspected-load",
    "presets/other-preset",
    "presets/parameter-sweep",
    "presets/pause-ladder",
    "presets/preset-sweep",
    "random/swarm",
    "scale/bootstrap",
    "scale/faulty-1000",
    "scale/join-1000",
    "scale/known-to-all",
    "scale/rest-load",
    "scale/slow-thousand",
    "security/auth-hostile",
    "security/replay-after-restart",
];

/// Returns the text of a built-in scenario.
pub(crate) fn text(name: &str) -> Option<&'static str> {
    let (_, text) = BUILT_IN.iter().find(|(path, _)| path.rsplit('/').next() == Some(name))?;
    Some(text)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn every_simulation_file_is_built_in() {
        let root = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../simulations"));
        for (path, text) in BUILT_IN {
            let file = root.join(path).with_extension("toml");
            assert_eq!(std::fs::read_to_string(file).expect("it is there"), *text);
        }
    }
}
