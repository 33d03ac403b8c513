//! The customization hash of a chain with overrides.
//!
//! It must equal Consul's, because dashboards and scripts hard-code some values (`c225dc1c` means local mesh gateways). Consul applies
//! `mitchellh/hashstructure` to a struct of the three overrides: FNV-1 over names and values, combined by XOR.

use super::Overrides;
use types::{Str, hash::fnv1};

fn fnv(bytes: &[u8]) -> u64 {
    fnv1(bytes.iter().copied())
}

fn field(name: &str, value: u64) -> u64 {
    let mut pair = [0; 16];
    pair[..8].copy_from_slice(&fnv(name.as_bytes()).to_le_bytes());
    pair[8..].copy_from_slice(&value.to_le_bytes());
    fnv(&pair)
}

pub(super) fn customization_hash(overrides: &Overrides) -> Str {
    let mode = fnv(b"MeshGatewayConfig") ^ field("Mode", fnv(overrides.mesh_gateway.as_bytes()));
    let hash = fnv(b"")
        ^ field("OverrideMeshGateway", mode)
        ^ field("OverrideProtocol", fnv(overrides.protocol.as_bytes()))
        ^ field("OverrideConnectTimeout", fnv(&overrides.connect_timeout_ns.to_le_bytes()));
    Str::from(format!("{hash:x}").chars().take(8).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_marks() {
        for (mode, known) in [("local", "c225dc1c"), ("remote", "dd412229")] {
            assert_eq!(
                customization_hash(&Overrides { mesh_gateway: mode.into(), ..Overrides::default() }),
                known
            );
        }
    }
}
