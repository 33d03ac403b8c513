//! Gossip operations that any server handles: user events, network coordinates and the keyring.

use super::{Service, unexpected};
use crate::{
    envelope::{Body, Envelope},
    message::{DeskAnswer, DeskRequest, Response},
};
use runtime::BoxFuture;
use types::{RequestError, SecretToken};

impl Service {
    /// Sends a gossip operation to a server of `datacenter` (`None` for the local one).
    ///
    /// # Errors
    /// No server responds, or the server rejects the request.
    pub fn desk<'a>(
        &'a self,
        datacenter: Option<&'a str>,
        token: &'a SecretToken,
        request: DeskRequest,
    ) -> BoxFuture<'a, Result<DeskAnswer, RequestError>> {
        Box::pin(async move {
            let response = self.ask(Envelope::new(datacenter, token, Body::Desk(request))).await?;
            if let Response::Desk(response) = response { Ok(response) } else { Err(unexpected(&response)) }
        })
    }
}
