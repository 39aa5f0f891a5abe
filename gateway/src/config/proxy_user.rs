//! An entry of `proxy_users`: `NAME [users=A,B] [groups=C,D] [hosts=ADDRESS,NETWORK/BITS]`.

use std::net::IpAddr;

use cairn_proto::{ErrorCode, Result};
use ipnet::IpNet;

/// A user who may act for others.
#[derive(Debug, Default)]
pub struct ProxyUser {
    /// The user's name.
    pub name: String,
    users: Vec<String>,
    groups: Vec<String>,
    networks: Vec<IpNet>,
}

impl ProxyUser {
    /// Parses an entry.
    pub fn parse(entry: &str) -> Result<ProxyUser> {
        let invalid = |why: &str| ErrorCode::Invalid.because(format!("proxy_users: {entry:?}: {why}"));
        // Without limits, a name may have spaces.
        let (name, limits) = entry.split_once(' ').filter(|_| entry.contains('=')).unwrap_or((entry, ""));
        let mut proxy = ProxyUser { name: name.into(), ..ProxyUser::default() };
        for limit in limits.split_whitespace() {
            let (key, values) = limit.split_once('=').unwrap_or_default();
            for value in values.split(',') {
                match key {
                    _ if value == "*" => return Err(invalid("to allow all, leave the limit out")),
                    "users" if !value.is_empty() => proxy.users.push(value.into()),
                    "groups" if !value.is_empty() => proxy.groups.push(value.into()),
                    "hosts" => proxy.networks.push(
                        parse_network(value)
                            .ok_or_else(|| invalid("hosts are addresses or networks, such as 10.0.0.0/8"))?,
                    ),
                    _ => return Err(invalid("limits are users=, groups= and hosts=, each with a list")),
                }
            }
        }
        Ok(proxy)
    }

    /// Whether it may act, from an address, for a user of whom `is_in` tells the groups.
    pub fn allows(&self, address: IpAddr, user: &str, is_in: impl Fn(&str) -> bool) -> bool {
        let is_for_all = self.users.is_empty() && self.groups.is_empty();
        let address = address.to_canonical();
        (self.networks.is_empty() || self.networks.iter().any(|network| network.contains(&address)))
            && (is_for_all
                || self.users.iter().any(|name| name == user)
                || self.groups.iter().any(|group| is_in(group)))
    }
}

/// Parses a network, or a single address.
fn parse_network(text: &str) -> Option<IpNet> {
    match text.split_once('/') {
        Some((address, bits)) => IpNet::new(address.parse().ok()?, bits.parse().ok()?).ok(),
        None => text.parse::<IpAddr>().ok().map(IpNet::from),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_and_either_the_user_or_a_group_must_match() {
        let proxy = ProxyUser::parse("hive users=etl groups=staff hosts=10.1.0.0/16,::1").unwrap();
        let allows =
            |address: &str, user, group| proxy.allows(address.parse().unwrap(), user, |name| name == group);
        assert!(
            allows("10.1.2.3", "etl", "")
                && allows("::ffff:10.1.0.1", "x", "staff")
                && allows("::1", "etl", "")
        );
        assert!(!allows("10.0.2.3", "etl", "staff") && !allows("::2", "etl", "") && !allows("::1", "x", "y"));
    }

    #[test]
    fn a_network_may_be_written_with_host_bits_and_leading_zeros_in_its_length() {
        let proxy = ProxyUser::parse("hive hosts=10.1.2.3/016").unwrap();
        let allows = |address: &str| proxy.allows(address.parse().unwrap(), "etl", |_| false);
        assert!(allows("10.1.0.1") && !allows("10.2.0.1"));
    }

    #[test]
    fn a_limit_that_is_not_understood_is_an_error() {
        for limits in ["user=a", "users=", "users=a b", "hosts=gw1", "hosts=10.0.0.0/33", "groups=*"] {
            assert!(ProxyUser::parse(&format!("hive {limits}")).is_err(), "{limits}");
        }
    }
}
