//! A compact, six-byte timestamp for the entries of the member table.

use std::time::Duration;

/// A time in milliseconds on the gossip state machine's clock, stored in six bytes, which is enough for 8,900 years.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stamp([u8; 6]);

impl Stamp {
    pub(crate) fn of(time: Duration) -> Self {
        let [bytes @ .., _, _] = (time.as_millis().min((1 << 48) - 1) as u64).to_le_bytes();
        Self(bytes)
    }

    pub(crate) fn time(self) -> Duration {
        let mut bytes = [0; 8];
        bytes[..6].copy_from_slice(&self.0);
        Duration::from_millis(u64::from_le_bytes(bytes))
    }
}
