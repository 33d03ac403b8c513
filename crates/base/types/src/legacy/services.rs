//! Encodes the newer fields of a service instance for formats 1 to 3. Named [`ports`] go into the instance's tagged addresses. An imported
//! sidecar's `PeerMeta` goes into its proxy `Config`, which is otherwise unused.

use super::ports;
use crate::{
    Opaque,
    codec::{CodecError, Packed},
    peering::Import,
    record::{NodeService, PeerMeta},
};
use std::{borrow::Cow, sync::Arc};

/// Returns the instance in its format 3 representation. Content hashes use this form, so that they stay the same across releases.
pub fn as_released(service: &NodeService) -> Cow<'_, NodeService> {
    service.packed().map_or(Cow::Borrowed(service), Cow::Owned)
}

fn packed_peer_meta(service: &NodeService) -> Option<PeerMeta> {
    serde_json::from_str(service.proxy.as_ref()?.config.as_ref()?.as_json_text()).ok()
}

fn set_peer_meta(service: &mut NodeService, meta: PeerMeta) {
    service.peer_meta = Some(Arc::new(meta));
    service.proxy.iter_mut().for_each(|proxy| proxy.config = None);
}

impl Packed for NodeService {
    #[inline]
    fn packed(&self) -> Option<Self> {
        if self.ports.is_empty() && self.peer_meta.is_none() {
            return None;
        }
        let mut service = self.clone();
        if !self.ports.is_empty() {
            service.tagged_addresses.get_or_insert_default().extend(ports::as_addresses(&self.ports));
        }
        if let Some(meta) = &self.peer_meta {
            service.proxy.get_or_insert_default().config = Some(Opaque::from_json(&serde_json::json!(meta)));
        }
        Some(service)
    }

    fn unpack(&mut self) -> Result<(), CodecError> {
        self.ports = ports::take(&mut self.tagged_addresses, self.port);
        if !self.peer.is_local()
            && let Some(meta) = packed_peer_meta(self)
        {
            set_peer_meta(self, meta);
        }
        Ok(())
    }
}

/// Unpacks the `PeerMeta` of each imported instance. `NodeService::unpack` cannot do so, because the instance's peer name is not set until
/// the command is applied.
impl Packed for Import {
    fn unpack(&mut self) -> Result<(), CodecError> {
        for row in &mut self.set {
            if let Some(meta) = packed_peer_meta(&row.service) {
                set_peer_meta(Arc::make_mut(&mut row.service), meta);
            }
        }
        Ok(())
    }
}
