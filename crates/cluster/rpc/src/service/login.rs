//! Auth methods: any server looks at them, and at who logs in by them.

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
    /// Has a server of a datacenter (`None` = the own one) do something about auth methods.
    ///
    /// # Errors
    /// When no server there answers, or it refuses.
    pub fn login<'a>(
        &'a self,
        datacenter: Option<&'a str>,
        token: &'a SecretToken,
        request: LoginRequest,
    ) -> BoxFuture<'a, Result<LoginAnswer, RequestError>> {
        Box::pin(async move {
            let answer = self.ask(Envelope::new(datacenter, token, Body::Login(request))).await?;
            if let Response::Login(answer) = answer { Ok(answer) } else { Err(unexpected(&answer)) }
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
