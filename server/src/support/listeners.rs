//! The *listeners* of a node: its ports for clients, each with a name and an advertised address.
//! This module reads them from the settings, and decides which address of a node a client gets.
//!
//! Invariant: the first listener is what `--listen` and older nodes know as the node's only address.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

/// Kafka takes these names of listeners as a choice of the security protocol.
const PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];

/// What Kafka calls the security of a node.
pub fn security_protocol(has_tls: bool, has_users: bool) -> &'static str {
    match (has_users, has_tls) {
        (false, false) => "PLAINTEXT",
        (false, true) => "SSL",
        (true, false) => "SASL_PLAINTEXT",
        (true, true) => "SASL_SSL",
    }
}

#[derive(Debug, Clone)]
pub struct Listener {
    pub name: String,
    pub bound: SocketAddr,
    /// What clients are told. An IPv6 address has its brackets.
    pub host: String,
    /// It is 0 until the system has chosen the port.
    pub port: u16,
}

impl Listener {
    /// Each address comes after the name of its flag.
    fn new(name: &str, listen: (&str, &str), advertise: (&str, Option<&str>)) -> Result<Listener, String> {
        let bound = resolve(listen.0, listen.1)?;
        // A name that stands for all interfaces is of no more use to a client than 0.0.0.0.
        let own = if bound.ip().is_unspecified() { bound.to_string() } else { listen.1.to_string() };
        let (host, port) = advertised(advertise.0, advertise.1.unwrap_or(&own))?;
        Ok(Listener { name: name.to_string(), bound, host, port })
    }

    /// The address that clients are told to use.
    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }
}

#[derive(Debug, Clone)]
pub struct Listeners {
    pub first: Listener,
    others: Vec<Listener>,
    /// Whether they come from `--listeners`, and not from `--listen`.
    pub are_named: bool,
}

impl Listeners {
    /// The listener of `--listen` and `--advertise`.
    pub fn one(listen: &str, advertise: Option<&str>, protocol: &str) -> Result<Listeners, String> {
        let first = Listener::new(protocol, ("listen", listen), ("advertise", advertise))?;
        Ok(Listeners { first, others: Vec::new(), are_named: false })
    }

    /// The listeners of `--listeners` and `--advertised-listeners`.
    pub fn named(listen: &[String], advertise: &[String], protocol: &str) -> Result<Listeners, String> {
        let (listen, advertise) = (named("listeners", listen)?, named("advertised-listeners", advertise)?);
        if let Some((name, _)) = advertise.iter().find(|it| listen.iter().all(|(name, _)| *name != it.0)) {
            return Err(format!("--advertised-listeners has {name}, but --listeners has no such name"));
        }
        let mut all = listen.into_iter().map(|(name, address)| {
            if name != protocol && PROTOCOLS.contains(&name.as_str()) {
                return Err(format!(
                    "--listeners has {name}, but this node uses {protocol} on all listeners.\n\
                     Change --tls-cert or --users, or choose a name such as INTERNAL"
                ));
            }
            // As in Kafka, a listener without a host takes all interfaces.
            let address = if address.starts_with(':') { format!("0.0.0.0{address}") } else { address };
            let told = advertise.iter().find(|it| it.0 == name).map(|it| it.1.as_str());
            Listener::new(&name, ("listeners", &address), ("advertised-listeners", told))
        });
        let first = all.next().ok_or("--listeners is empty. Write NAME://HOST:PORT, with commas")??;
        Ok(Listeners { first, others: all.collect::<Result<_, _>>()?, are_named: true })
    }

    pub fn iter(&self) -> impl Iterator<Item = &Listener> {
        std::iter::once(&self.first).chain(&self.others)
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Listener> {
        std::iter::once(&mut self.first).chain(&mut self.others)
    }

    /// The listener with this name, or else the first.
    pub fn get(&self, name: &str) -> &Listener {
        self.others.iter().find(|it| it.name == name).unwrap_or(&self.first)
    }

    /// Refuses an advertised address that stands for many machines, or for none.
    pub fn check_advertised(&self) -> Result<(), String> {
        let Some(wrong) = self.iter().find(|it| is_no_machine(&it.host)) else { return Ok(()) };
        let setting = match self.are_named {
            true => format!("{} in --advertised-listeners", wrong.name),
            false => "--advertise".to_string(),
        };
        Err(format!(
            "clients cannot connect to {}. Set {setting} to this machine's name and port",
            wrong.address()
        ))
    }

    /// The value of Kafka's config `listeners`.
    pub fn bound(&self) -> String {
        self.iter().map(|it| format!("{}://{}", it.name, it.bound)).collect::<Vec<_>>().join(",")
    }

    /// The value of Kafka's config `advertised.listeners`.
    pub fn advertised(&self) -> String {
        self.iter().map(|it| format!("{}://{}", it.name, it.address())).collect::<Vec<_>>().join(",")
    }

    /// The address of some node for a client that came through this node's listener `name`. That node
    /// has announced its `first` address, and perhaps the `list` of its advertised listeners.
    ///
    /// First listeners stand for each other unless their names tell them apart. So names can be
    /// introduced and changed node by node.
    pub fn address_of<'a>(&self, name: &str, first: &'a str, list: &'a str) -> Option<&'a str> {
        let mut theirs: Vec<_> = list.split(',').filter_map(|it| it.split_once("://")).collect();
        // An older release changes only the first address, and leaves an outdated list behind.
        if theirs.first().is_some_and(|(_, address)| *address != first) {
            theirs.clear();
        }
        let own = &self.get(name).name;
        let is_other = theirs.first().is_some_and(|(name, _)| self.others.iter().any(|it| it.name == *name));
        let same = theirs.iter().find(|(name, _)| name == own).map(|(_, address)| *address);
        same.or((*own == self.first.name && !is_other).then_some(first))
    }
}

/// Splits each `NAME://ADDRESS`. As in Kafka, the case of a name does not matter.
fn named(flag: &str, list: &[String]) -> Result<Vec<(String, String)>, String> {
    let is_name = |name: &str| {
        !name.is_empty() && name.chars().all(|it| it.is_ascii_alphanumeric() || "_-".contains(it))
    };
    let mut all = Vec::new();
    for text in list.iter().filter(|text| !text.is_empty()) {
        let Some((name, address)) = text.split_once("://").filter(|(name, _)| is_name(name)) else {
            return Err(format!(
                "--{flag} {text:?}: write NAME://HOST:PORT, for example INTERNAL://127.0.0.1:9092"
            ));
        };
        let name = name.to_ascii_uppercase();
        if all.iter().any(|(other, _)| *other == name) {
            return Err(format!("--{flag} has {name} twice. Give each listener its own name"));
        }
        all.push((name, address.to_string()));
    }
    Ok(all)
}

pub fn split(flag: &str, address: &str) -> Result<(String, u16), String> {
    let parts = address.rsplit_once(':').filter(|(host, _)| !host.is_empty() && !host.contains(['/', ' ']));
    let parts = parts.and_then(|(host, port)| Some((host.to_string(), port.parse().ok()?)));
    parts.ok_or(format!("--{flag} {address:?}: write HOST:PORT, for example 127.0.0.1:9092"))
}

/// Splits an address that others are told to connect to.
pub fn advertised(flag: &str, address: &str) -> Result<(String, u16), String> {
    let (host, port) = split(flag, address)?;
    let name = host.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(&host);
    // An IPv6 address may have a zone.
    let is_ip = name.split('%').next().is_some_and(|ip| ip.parse::<IpAddr>().is_ok());
    match is_ip || name.chars().all(|it| it.is_alphanumeric() || ".-_".contains(it)) {
        true => Ok((host, port)),
        false => Err(format!("--{flag} {address:?}: write one HOST:PORT, for example one.example:9092")),
    }
}

/// Whether the host stands for many machines, or for none.
fn is_no_machine(host: &str) -> bool {
    match host.trim_matches(['[', ']']).parse::<IpAddr>().map(|ip| ip.to_canonical()) {
        Ok(ip) => ip.is_unspecified() || ip.is_multicast() || ip == std::net::Ipv4Addr::BROADCAST,
        Err(_) => host.chars().all(|it| "0.[]".contains(it)),
    }
}

pub fn resolve(flag: &str, address: &str) -> Result<SocketAddr, String> {
    split(flag, address)?;
    let all = address.to_socket_addrs().map_err(|error| format!("--{flag} {address:?}: {error}"))?;
    all.min_by_key(SocketAddr::is_ipv6).ok_or(format!("--{flag} {address:?}: the host has no address"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_gets_the_address_of_the_listener_that_matches_its_own() {
        let list = ["IN://127.0.0.1:1", "out://127.0.0.1:2"].map(String::from);
        let own = Listeners::named(&list, &[], "PLAINTEXT").unwrap();
        let cases = [
            ("IN://b:1,OUT://b:2", Some("b:1"), Some("b:2")),
            ("OUT://b:1,IN://b:2", Some("b:2"), Some("b:1")),
            ("", Some("b:1"), None),
            ("IN://b:1", Some("b:1"), None),
            ("OUT://b:1", None, Some("b:1")),
            ("RENAMED://b:1,OUT://b:2", Some("b:1"), Some("b:2")),
            ("IN://outdated:1,OUT://outdated:2", Some("b:1"), None),
        ];
        for (list, inside, outside) in cases {
            assert_eq!(["IN", "OUT"].map(|it| own.address_of(it, "b:1", list)), [inside, outside], "{list}");
        }
        let plain = Listeners::one("127.0.0.1:1", None, "PLAINTEXT").unwrap();
        assert_eq!(plain.address_of("PLAINTEXT", "b:1", "IN://b:1,OUT://b:2"), Some("b:1"));
    }
}
