//! What any server does for others beside the replicated state.

use super::{Service, unexpected};
use crate::{
    envelope::{Body, Envelope},
    message::{DeskAnswer, DeskRequest, Response},
};
use runtime::BoxFuture;
use types::{RequestError, SecretToken};

impl Service {
    /// Has a server of a datacenter (`None` = the own one) do something.
    ///
    /// # Errors
    /// When no server there answers, or it refuses.
    pub fn desk<'a>(
        &'a self,
        datacenter: Option<&'a str>,
        token: &'a SecretToken,
        request: DeskRequest,
    ) -> BoxFuture<'a, Result<DeskAnswer, RequestError>> {
        Box::pin(async move {
            let answer = self.ask(Envelope::new(datacenter, token, Body::Desk(request))).await?;
            if let Response::Desk(answer) = answer { Ok(answer) } else { Err(unexpected(&answer)) }
        })
    }
}
