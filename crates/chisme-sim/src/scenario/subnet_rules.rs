//! Validates a scenario's subnets and subnet faults.

use super::key_path::{ScenarioError, invalid};
use super::model::Scenario;
use super::subnet::{NatTable, Subnet, SubnetChange};

const MAX_SUBNETS: usize = 16;

impl Scenario {
    /// Returns the index of the subnet called `name`.
    pub(crate) fn subnet(&self, name: &str) -> Option<usize> {
        self.subnets.iter().position(|subnet| subnet.name == name)
    }

    /// Lists the subnet names for an error message.
    fn subnet_names(&self) -> String {
        let names: Vec<&str> = self.subnets.iter().map(|subnet| subnet.name.as_str()).collect();
        if names.is_empty() { "none".to_owned() } else { names.join(", ") }
    }

    pub(super) fn check_subnets(&self) -> Result<(), ScenarioError> {
        if self.subnets.len() > MAX_SUBNETS {
            let problem =
                format!("{} subnets; at most {MAX_SUBNETS} are allowed", self.subnets.len());
            return Err(invalid("subnet", problem));
        }
        for (n, subnet) in self.subnets.iter().enumerate() {
            self.check_subnet(n, subnet).map_err(|error| error.within(&format!("subnet.{n}")))?;
        }
        Ok(())
    }

    fn check_subnet(&self, number: usize, subnet: &Subnet) -> Result<(), ScenarioError> {
        if self.subnet(&subnet.name) != Some(number) {
            let problem =
                format!("is {:?}, like that of another subnet: give each its own", subnet.name);
            return Err(invalid("name", problem));
        }
        for (key, group) in [("nodes", &subnet.nodes), ("firewall", &subnet.firewall)] {
            let Some(group) = group else { continue };
            let is_valid = group.check_at_start(self.nodes.count, &self.nodes.zones);
            is_valid.map_err(|problem| invalid(key, problem))?;
            if group.is_drawn() {
                let problem = format!("\"{group}\" is random: list the nodes explicitly");
                return Err(invalid(key, problem));
            }
        }
        if subnet.private && subnet.firewall.is_some() {
            return Err(invalid(
                "firewall",
                "has no effect: a private subnet receives no datagrams",
            ));
        }
        match &subnet.nat {
            Some(nat) => self.check_nat(subnet, nat).map_err(|error| error.within("nat")),
            None => Ok(()),
        }
    }

    fn check_nat(&self, inside: &Subnet, nat: &NatTable) -> Result<(), ScenarioError> {
        let Some(number) = self.subnet(&nat.outside) else {
            let problem = format!("names {:?}; there are: {}", nat.outside, self.subnet_names());
            return Err(invalid("outside", problem));
        };
        let outside = &self.subnets[number];
        if outside.private || outside.nat.is_some() {
            let problem =
                format!("names {:?}, which is private: name a shared subnet", nat.outside);
            return Err(invalid("outside", problem));
        }
        if outside.ipv6 != inside.ipv6 {
            let problem = format!("names {:?}, which has a different address family", nat.outside);
            return Err(invalid("outside", problem));
        }
        if nat.forget_after.is_zero() {
            return Err(invalid("forget_after", "is 0s, so no reply can arrive: increase it"));
        }
        Ok(())
    }

    /// Checks that a subnet fault names an existing subnet and can take effect there.
    pub(super) fn check_change(
        &self,
        name: &str,
        change: SubnetChange,
    ) -> Result<(), ScenarioError> {
        let Some(number) = self.subnet(name) else {
            let problem = format!("names {name:?}; there are: {}", self.subnet_names());
            return Err(invalid("subnet.name", problem));
        };
        let subnet = &self.subnets[number];
        let is_barrier = matches!(change, SubnetChange::Break | SubnetChange::Firewall);
        if is_barrier && (subnet.private || subnet.nat.is_some()) {
            let problem =
                format!("names {name:?}, which is private: name the subnet outside of its NAT");
            return Err(invalid("subnet.name", problem));
        }
        Ok(())
    }
}
