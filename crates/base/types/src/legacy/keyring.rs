//! Formats 1 to 3 have no field for a keyring response's partition.
//! It is sent as an extra entry among the per-member messages, which older agents forward unchanged.

use crate::{
    Str,
    codec::{CodecError, Packed},
    member::KeyringPool,
};

const PARTITION_KEY: &str = "(partition)";

impl Packed for KeyringPool {
    fn packed(&self) -> Option<Self> {
        let partition = self.partition.clone()?;
        let mut pool = self.clone();
        pool.messages.insert(Str::new_static(PARTITION_KEY), partition);
        Some(pool)
    }

    fn unpack(&mut self) -> Result<(), CodecError> {
        self.partition = self.messages.remove(PARTITION_KEY);
        Ok(())
    }
}
