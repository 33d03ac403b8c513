//! Which of its addresses a row is answered with.

use crate::name::Name;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use types::{
    Str,
    record::{Map, Node, NodeService},
};

/// An address as a row gives it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Target {
    Ip(IpAddr),
    /// A host name to answer with an alias.
    Host(Name),
}

impl Target {
    fn parse(text: &str, imported: bool) -> Option<Self> {
        let in_host_name = |b: u8| b.is_ascii_alphanumeric() || b"-_.".contains(&b);
        match text.parse() {
            Ok(ip) => Some(Self::Ip(ip)),
            Err(_) if matches!(text, "" | ".") => None,
            // A peer may export any text, such as a URL.
            Err(_) if imported && !text.bytes().all(in_host_name) => None,
            Err(_) => Name::from_text(text).map(Self::Host),
        }
    }
}

/// The choices for the three groups of record types.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Choice {
    /// For A.
    pub v4: Option<Ipv4Addr>,
    /// For AAAA.
    pub v6: Option<Ipv6Addr>,
    /// For every other type.
    pub any: Option<Target>,
    /// Text that `any` was made from.
    pub any_text: Str,
    /// A host name that stands for the row when there is no address for the type.
    pub host: Option<Name>,
}

fn choose<'a>(
    address: &'a str,
    tagged: impl Fn(&str) -> Option<&'a str>,
    wan: bool,
    imported: bool,
) -> Option<Choice> {
    let tag = |key: &str| tagged(key).filter(|a| !a.is_empty());
    let (mut default, mut v4, mut v6) = (address, tag("lan_ipv4"), tag("lan_ipv6"));
    if wan {
        default = tag("wan").unwrap_or(default);
        v4 = tag("wan_ipv4").or(v4);
        v6 = tag("wan_ipv6").or(v6);
    }
    let any_text = v6.or(v4).unwrap_or(default);
    if any_text.is_empty() && default.is_empty() {
        return None;
    }
    let for_v4 = Target::parse(v4.unwrap_or(default), imported);
    let for_v6 = Target::parse(v6.unwrap_or(default), imported);
    let any = Target::parse(any_text, imported);
    let host = [&any, &for_v4, &for_v6].into_iter().flatten().find_map(|t| match t {
        Target::Host(name) => Some(name.clone()),
        Target::Ip(_) => None,
    });
    Some(Choice {
        v4: match for_v4 {
            Some(Target::Ip(IpAddr::V4(ip))) => Some(ip),
            _ => None,
        },
        v6: match for_v6 {
            Some(Target::Ip(IpAddr::V6(ip))) => Some(ip),
            _ => None,
        },
        any,
        any_text: Str::new(any_text),
        host,
    })
}

fn map_tag<'a>(tags: Option<&'a Map>, key: &str) -> Option<&'a str> {
    tags?.get(key).map(Str::as_str)
}

/// Choice for a node.
pub(crate) fn of_node(node: &Node, wan: bool) -> Choice {
    choose(&node.address, |key| map_tag(node.tagged_addresses.as_ref(), key), wan, !node.peer.is_local())
        .unwrap_or_default()
}

/// Choice for an instance by its own addresses; `None` when it has none, so that the node's count.
pub(crate) fn of_service(service: &NodeService, wan: bool) -> Option<Choice> {
    let tags = service.tagged_addresses.as_ref();
    choose(&service.address, |key| tags?.get(key).map(|a| a.address.as_str()), wan, !service.peer.is_local())
}

/// Number of an instance's named port, if it has one of that name. Only the default port has a WAN number.
pub(crate) fn named_port(service: &NodeService, name: &str, wan: bool) -> Option<u16> {
    let found = service.ports.iter().find(|port| port.name.eq_ignore_ascii_case(name))?;
    if found.default { Some(port(service, wan)) } else { u16::try_from(found.port).ok() }
}

/// Port of an instance.
pub(crate) fn port(service: &NodeService, wan: bool) -> u16 {
    let wan_port =
        service.tagged_addresses.as_ref().filter(|_| wan).and_then(|t| t.get("wan")).map_or(0, |a| a.port);
    let port = if wan_port == 0 { service.port } else { wan_port };
    u16::try_from(port).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tagged_address_of_one_family_gives_no_alias_for_the_other() {
        for (tag, address) in [("lan_ipv4", "192.0.2.9"), ("lan_ipv6", "2001:db8::9")] {
            let tagged = types::record::ServiceAddress { address: address.into(), port: 0 };
            let tagged_addresses = Some([(tag.into(), tagged)].into());
            let choice = of_service(&NodeService { tagged_addresses, ..NodeService::default() }, false);
            assert_eq!(choice.unwrap().host, None, "{tag}");
        }
    }

    #[test]
    fn an_imported_address_that_is_no_host_gives_no_record() {
        let target = |address: &str| {
            let peer = types::PeerName::new("east");
            let service = NodeService { address: address.into(), peer, ..NodeService::default() };
            let choice = of_service(&service, false).unwrap();
            choice.any.or(choice.host.map(Target::Host))
        };
        assert!(target("db.example.").is_some() && target("2001:db8::1").is_some());
        for odd in ["https://example.com/a", "unix:///run/web.sock", "[2001:db8::1]", "fe80::1%eth0", "."] {
            assert_eq!(target(odd), None, "{odd}");
        }
    }
}
