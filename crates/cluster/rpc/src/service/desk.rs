//! What any server does for others beside the replicated state.

use super::{Service, unexpected};
use crate::{
    envelope::{Body, Envelope},
    message::{DeskAnswer, DeskRequest, Response},
};
use types::{RequestError, SecretToken};

impl Service {
    /// Has a server of a datacenter (`None` = the own one) do something.
    ///
    /// # Errors
    /// When no server there answers, or it refuses.
    pub async fn desk(
        &self,
        datacenter: Option<&str>,
        token: &SecretToken,
        request: DeskRequest,
    ) -> Result<DeskAnswer, RequestError> {
        let answer = self.ask(Envelope::new(datacenter, token, Body::Desk(request))).await?;
        if let Response::Desk(answer) = answer { Ok(answer) } else { Err(unexpected(&answer)) }
    }
}
