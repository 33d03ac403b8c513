//! Peering operations, which the leader serves.

use super::{Service, unexpected};
use crate::{
    envelope::{Body, Envelope},
    message::Response,
};
use runtime::BoxFuture;
use types::{
    RequestError, SecretToken,
    peering::{self, PeeringAnswer, PeeringRequest},
};

impl Service {
    /// Sends a peering operation to the leader of this datacenter.
    ///
    /// # Errors
    /// There is no leader, a server is too old, or the leader refuses.
    pub fn peering<'a>(
        &'a self,
        token: &'a SecretToken,
        request: PeeringRequest,
    ) -> BoxFuture<'a, Result<PeeringAnswer, RequestError>> {
        Box::pin(async move {
            if let Some(why) = self.server_tasks.get().and_then(|tasks| tasks.format_refusal(peering::FORMAT))
            {
                return Err(RequestError::Refused(why));
            }
            let answer = self.ask(Envelope::new(None, token, Body::Peering(request))).await?;
            if let Response::Peering(answer) = answer { Ok(answer) } else { Err(unexpected(&answer)) }
        })
    }
}
