//! Where the sidecar's DNS proxy sends a query.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// Where the DNS proxy listens. Redirection sends `127.0.0.1:53` here.
pub const ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8600);

/// The name servers in a `resolv.conf`, without the DNS proxy itself.
pub fn other_name_servers(resolv_conf: &str) -> Vec<SocketAddr> {
    let addresses = resolv_conf.lines().filter_map(|line| {
        line.strip_prefix("nameserver")?.split_whitespace().next()?.parse::<IpAddr>().ok()
    });
    addresses.filter(|ip| *ip != ADDRESS.ip()).map(|ip| SocketAddr::new(ip, 53)).collect()
}

/// Whether the DNS name made of `labels` is `domain` or a subdomain of it.
pub fn is_in_domain<'a>(labels: impl DoubleEndedIterator<Item = &'a [u8]>, domain: &str) -> bool {
    let mut labels = labels.rev();
    let mut wanted = domain.trim_matches('.').rsplit('.');
    wanted.all(|wanted| labels.next().is_some_and(|label| label.eq_ignore_ascii_case(wanted.as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_proxy_never_forwards_to_itself() {
        let conf =
            "search svc\nnameserver 127.0.0.1\n# nameserver 10.0.0.9\nnameserver\t10.96.0.10 # kube-dns\n";
        assert_eq!(other_name_servers(conf), ["10.96.0.10:53".parse().unwrap()]);
    }

    #[test]
    fn a_domain_matches_whole_labels_at_the_end() {
        let matches = |name: &str, domain| is_in_domain(name.split('.').map(str::as_bytes), domain);
        assert!(matches("web.service.CONSUL", "consul.") && matches("web.mesh.example", "mesh.example"));
        assert!(!matches("web.notconsul", "consul") && !matches("web.consul.svc.cluster.local", "consul"));
        assert!(!matches("example", "mesh.example"));
    }
}
