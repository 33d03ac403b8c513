//! The routing tables of Linux.

use std::fs;

/// Returns the interface of the default route with the lowest metric. Falls back to IPv6 if IPv4 has no default route.
pub(super) fn default_route_interface() -> Option<String> {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    v4_default(&read("/proc/net/route")).or_else(|| v6_default(&read("/proc/net/ipv6_route")))
}

/// Parses rows of `interface destination gateway flags references use metric mask …` after a header line.
fn v4_default(table: &str) -> Option<String> {
    let routes = table.lines().skip(1).filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        match fields.as_slice() {
            [name, "00000000", _, _, _, _, metric, "00000000", ..] => {
                Some((metric.parse::<u32>().ok()?, *name))
            }
            _ => None,
        }
    });
    routes.min_by_key(|(metric, _)| *metric).map(|(_, name)| name.to_owned())
}

/// Finds the default IPv6 route's interface. Columns (hex): `dest len source len gateway metric refs use flags interface`.
fn v6_default(table: &str) -> Option<String> {
    let routes = table.lines().filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        match fields.as_slice() {
            // Skip a default route through the loopback interface, which stands for "no route".
            [zero, "00", _, _, _, metric, .., name] if zero.bytes().all(|b| b == b'0') && *name != "lo" => {
                Some((u32::from_str_radix(metric, 16).ok()?, *name))
            }
            _ => None,
        }
    });
    routes.min_by_key(|(metric, _)| *metric).map(|(_, name)| name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_route_is_the_one_that_is_used() {
        let v4 = "Iface\tDestination\tGateway\tFlags\tRefCnt\tUse\tMetric\tMask\tMTU\tWindow\tIRTT\n\
                  wlan0\t00000000\t0102A8C0\t0003\t0\t0\t600\t00000000\t0\t0\t0\n\
                  eth0\t00000000\t0100000A\t0003\t0\t0\t100\t00000000\t0\t0\t0\n\
                  eth1\t0000000A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n";
        assert_eq!(v4_default(v4).as_deref(), Some("eth0"));
        let zero = "0".repeat(32);
        let v6 = format!(
            "{zero} 00 {zero} 00 {zero} ffffffff 00000001 00000000 00200200 lo\n\
             {zero} 00 {zero} 00 fe800000000000000000000000000001 00000400 00000001 00000000 00000003 eth2\n"
        );
        assert_eq!(v6_default(&v6).as_deref(), Some("eth2"));
        assert_eq!(v4_default("").or(v6_default("damaged")), None);
    }
}
