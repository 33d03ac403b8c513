//! Logins, token renewal and authenticated calls.

use crate::{
    Error,
    files::{self, Form},
    transport::{Request, Transport},
};
use connect_ca::{Credential, VaultLogin, VaultServer};
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;
use tls::HostAuthorities;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep_until},
};
use types::SecretToken;

/// Timeout of a call, including any login. It expires before the requesting agent stops waiting for the leader.
pub const TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum interval between logins, and between renewals.
const PAUSE: Duration = Duration::from_secs(1);
const RENEWAL_PERIOD_MAX: Duration = Duration::from_secs(24 * 3600);

/// A connection pool and a token for one Vault server.
pub struct Client {
    transport: Transport,
    login: VaultLogin,
    /// The lock is held during a login, so that concurrent calls share one login.
    session: Mutex<Session>,
}

#[derive(Default)]
struct Session {
    token: Option<Token>,
    /// The completion time of the last login, and its error if it failed.
    last_login: Option<(Instant, Option<Error>)>,
}

#[derive(Clone)]
struct Token {
    secret: SecretToken,
    /// The token's TTL at login; zero for a configured token.
    first_ttl: Duration,
    /// When to renew the token; `None` if it never needs renewal.
    renew_at: Option<Instant>,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("address", &self.transport.server.address).finish_non_exhaustive()
    }
}

impl Client {
    /// Creates a client without any I/O. `host_cas` verify the server unless its settings specify CAs.
    pub fn new(server: VaultServer, login: VaultLogin, host_cas: HostAuthorities) -> Self {
        Self { transport: Transport::new(server, host_cas), login, session: Mutex::default() }
    }

    /// Whether the client was created with these settings.
    pub fn is_for(&self, server: &VaultServer, login: &VaultLogin) -> bool {
        self.transport.server == *server && self.login == *login
    }

    /// Renews the token if half of its TTL has passed, or logs in again if it cannot be extended. Returns when to call again, if ever.
    ///
    /// # Errors
    /// [`Error`]; the token stays in use.
    pub async fn renew_token(&self) -> Result<Option<Instant>, Error> {
        within(TIMEOUT, async {
            let token = self.token().await?;
            if token.renew_at.is_none_or(|at| at > Instant::now()) {
                return Ok(token.renew_at);
            }
            let extended = self.extend(&token).await;
            let mut session = self.session.lock().await;
            let is_ending = match &extended {
                Ok(Some(ttl)) => *ttl < token.first_ttl / 2,
                Ok(None) | Err(Error::Status { .. }) => true,
                Err(_) => false,
            };
            if is_ending && !matches!(self.login, VaultLogin::Token(_)) {
                return Ok(self.log_in(&mut session).await?.renew_at);
            }
            let renew_at = extended?.map(half_time);
            if let Some(current) = session.token.as_mut().filter(|current| current.secret == token.secret) {
                current.renew_at = renew_at;
            }
            Ok(renew_at)
        })
        .await
    }

    /// Renews the Vault token and returns its new TTL; `None` if it is not renewable.
    async fn extend(&self, token: &Token) -> Result<Option<Duration>, Error> {
        let found = self.on_token(Method::GET, "lookup-self", &token.secret).await?;
        let ttl_s = found["data"]["ttl"].as_u64().unwrap_or(0);
        if found["data"]["renewable"] != true {
            if ttl_s > 0 && matches!(self.login, VaultLogin::Token(_)) {
                tracing::warn!(
                    ttl_s,
                    "the Vault token is not renewable: the mesh CA stops signing when it expires"
                );
            }
            return Ok(None);
        }
        let renewed = self.on_token(Method::POST, "renew-self", &token.secret).await?;
        Ok(Some(lease(&renewed)))
    }

    async fn on_token(&self, method: Method, action: &str, token: &SecretToken) -> Result<Value, Error> {
        let namespace = &self.transport.server.namespace;
        let request = Request { method, namespace, path: format!("auth/token/{action}"), body: None };
        parse(&self.transport.send(&request, token.expose(), &[]).await?)
    }

    /// Sends `request` with the token. If the token was revoked or has expired, logs in again and retries once.
    pub(crate) async fn call(&self, request: &Request<'_>, timeout: Duration) -> Result<String, Error> {
        within(timeout, async {
            let token = self.token().await?.secret;
            match self.transport.send(request, token.expose(), &[]).await {
                Err(denied) if denied.has_status(403) && !matches!(self.login, VaultLogin::Token(_)) => {
                    let token = self.replace(&token).await?.ok_or(denied)?;
                    self.transport.send(request, token.expose(), &[]).await
                }
                other => other,
            }
        })
        .await
    }

    /// Returns a replacement for a denied token, or `None` if the token is still valid and its policy caused the denial.
    async fn replace(&self, denied: &SecretToken) -> Result<Option<SecretToken>, Error> {
        if self.on_token(Method::GET, "lookup-self", denied).await.is_ok() {
            return Ok(None);
        }
        let mut session = self.session.lock().await;
        if let Some(newer) = session.token.as_ref().filter(|current| current.secret != *denied) {
            return Ok(Some(newer.secret.clone()));
        }
        Ok(Some(self.log_in(&mut session).await?.secret))
    }

    async fn token(&self) -> Result<Token, Error> {
        let mut session = self.session.lock().await;
        match &session.token {
            Some(token) => Ok(token.clone()),
            None => self.log_in(&mut session).await,
        }
    }

    async fn log_in(&self, session: &mut Session) -> Result<Token, Error> {
        match &session.last_login {
            Some((at, Some(error))) if at.elapsed() < PAUSE => return Err(error.clone()),
            Some((at, _)) => sleep_until(*at + PAUSE).await,
            None => {}
        }
        let token = self.new_token().await;
        session.last_login = Some((Instant::now(), token.as_ref().err().cloned()));
        Ok(session.token.insert(token?).clone())
    }

    async fn new_token(&self) -> Result<Token, Error> {
        let (mount, body, secret) = match &self.login {
            VaultLogin::Token(secret) => {
                let renew_at = Some(Instant::now());
                return Ok(Token { secret: secret.clone(), first_ttl: Duration::ZERO, renew_at });
            }
            VaultLogin::AppRole { mount, role_id, secret_id } => {
                let role_id = read(role_id, Form::Id).await?;
                let secret_id = match secret_id {
                    Some(secret_id) => read(secret_id, Form::Id).await?,
                    None => SecretToken::default(),
                };
                (mount, json!({ "role_id": role_id.expose(), "secret_id": secret_id.expose() }), secret_id)
            }
            VaultLogin::Jwt { mount, role, jwt } => {
                let jwt = read(jwt, Form::Jwt).await?;
                (mount, json!({ "role": role, "jwt": jwt.expose() }), jwt)
            }
        };
        let (namespace, path) = (&self.transport.server.namespace, format!("auth/{mount}/login"));
        let request = Request { method: Method::POST, namespace, path, body: Some(body) };
        let response = parse(&self.transport.send(&request, "", &[secret.expose()]).await?)?;
        let secret = response["auth"]["client_token"].as_str().filter(|token| !token.is_empty());
        let secret = secret.ok_or_else(|| Error::Malformed("the login returned no token".into()))?;
        let first_ttl = lease(&response);
        tracing::info!(%mount, ttl_s = first_ttl.as_secs(), "logged in to Vault");
        let renew_at = (!first_ttl.is_zero()).then(|| half_time(first_ttl));
        Ok(Token { secret: SecretToken::new(secret), first_ttl, renew_at })
    }
}

async fn read(credential: &Credential, form: Form) -> Result<SecretToken, Error> {
    match credential.clone() {
        Credential::Given(value) => Ok(value),
        Credential::File(path) => runtime::beside(true, move || files::credential(&path, form)).await,
    }
}

fn lease(response: &Value) -> Duration {
    Duration::from_secs(response["auth"]["lease_duration"].as_u64().unwrap_or(0))
}

fn half_time(ttl: Duration) -> Instant {
    Instant::now() + (ttl / 2).clamp(PAUSE, RENEWAL_PERIOD_MAX)
}

/// Parses a JSON body. An empty body is `null`.
pub(crate) fn parse(body: &str) -> Result<Value, Error> {
    if body.is_empty() {
        return Ok(Value::Null);
    }
    serde_json::from_str(body).map_err(|_syntax| Error::Malformed("the body is not JSON".into()))
}

async fn within<T>(timeout: Duration, call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    tokio::time::timeout(timeout, call).await.unwrap_or(Err(Error::Timeout(timeout.as_secs())))
}
