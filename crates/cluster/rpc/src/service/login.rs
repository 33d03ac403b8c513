//! Auth method and login requests, which any server handles.

use super::{Service, authorize::acl_disabled, unexpected};
use crate::{
    envelope::{Body, Envelope},
    message::{Answer, Response},
};
use runtime::BoxFuture;
use types::{
    RequestError, SecretToken,
    login::{LoginAnswer, LoginRequest},
};

impl Service {
    /// Sends an auth method or login request to a server of `datacenter` (`None` for the local one).
    ///
    /// # Errors
    /// No server responds, or the server rejects the request.
    pub fn login<'a>(
        &'a self,
        datacenter: Option<&'a str>,
        token: &'a SecretToken,
        request: LoginRequest,
    ) -> BoxFuture<'a, Result<LoginAnswer, RequestError>> {
        Box::pin(async move {
            let response = self.ask(Envelope::new(datacenter, token, Body::Login(request))).await?;
            if let Response::Login(response) = response { Ok(response) } else { Err(unexpected(&response)) }
        })
    }

    pub(super) fn login_here(&self, token: SecretToken, request: LoginRequest) -> BoxFuture<'_, Answer> {
        Box::pin(async move {
            if !self.access.config().enabled {
                return Err(acl_disabled());
            }
            self.server_tasks()?.login(self, token, request).await.map(Response::Login)
        })
    }
}
