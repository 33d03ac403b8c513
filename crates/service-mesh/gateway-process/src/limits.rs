//! The default limits of a gateway.

use proxy::Limits;

/// File descriptors reserved for uses other than tunnels.
const OTHER_FILES: u64 = 128;
/// Maximum unsent bytes queued in a socket, in addition to those in flight.
const UNSENT_BYTES: u32 = 512 << 10;

/// Derives the connection and pipe limits from the file descriptor limit. Tunnels and pipes each get at most half of the descriptors.
pub fn limits(open_files: Option<u64>) -> Limits {
    let files = open_files.unwrap_or(1 << 20).saturating_sub(OTHER_FILES);
    let quarter = |max| (files / 4).clamp(8, max) as usize;
    Limits {
        connections: quarter(16 << 10),
        pipes: quarter(1 << 10),
        unsent_bytes: Some(UNSENT_BYTES),
        ..Limits::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_files_mean_few_tunnels() {
        let found = [Some(1024), None].map(limits).map(|limits| (limits.connections, limits.pipes));
        assert_eq!(found, [(224, 224), (16 << 10, 1 << 10)]);
    }
}
