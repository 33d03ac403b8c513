//! What a server does about auth methods: look at new ones, recognise people, and make their tokens.

mod auto_config;

pub use auto_config::{AuthorizerError, AutoConfigAuthorizer};

use crate::{
    Identity, aws,
    binding::{self, Bound, fits},
    documents::Documents,
    kubernetes,
    method::{self, KeySource, Method},
    oidc::{self, Begun},
    template::fill,
};
use cloud_credentials::Fetch;
use parking_lot::Mutex;
use rand::{Rng as _, RngCore as _};
use rand_chacha::ChaCha8Rng;
use runtime::{BoxFuture, RngSeed, WallClock};
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;
use types::{
    RequestError, SecretToken, Str, Tenancy,
    acl::{
        AclAnswer, AclCommand, AclGrants, AclLink, AclQuery, AclToken, AuthMethod, BindingRule, TokenPurpose,
        TokenWrite,
    },
    login::{Login, LoginAnswer, LoginRequest, OidcReturn, OidcStart},
    record::Map,
};

/// How long others may take to say who somebody is.
const LIMIT: Duration = Duration::from_secs(20);

/// The replicated state, as a server may read it for itself.
pub trait State: Sync {
    /// Reads.
    ///
    /// # Errors
    /// There is no answer.
    fn ask(&self, query: AclQuery) -> BoxFuture<'_, Result<AclAnswer, RequestError>>;
    /// Whether there is such a namespace.
    ///
    /// # Errors
    /// There is no answer.
    fn has_namespace<'a>(&'a self, tenancy: &'a Tenancy) -> BoxFuture<'a, Result<bool, RequestError>>;
    /// Writes with the permissions of a token, or with those of the server itself.
    ///
    /// # Errors
    /// As for any write.
    fn write<'a>(
        &'a self,
        token: Option<&'a SecretToken>,
        command: AclCommand,
    ) -> BoxFuture<'a, Result<(), RequestError>>;
}

/// What [`Logins`] needs.
pub struct Deps {
    /// The way to those whom methods trust.
    pub fetch: Arc<dyn Fetch>,
    /// Wall time.
    pub clock: Arc<dyn WallClock>,
    /// For ids and secrets.
    pub seed: RngSeed,
    /// The own datacenter.
    pub datacenter: Str,
    /// It is the primary one, in which tokens can be made that count everywhere.
    pub primary: bool,
}

/// Why a stored auth method would not work. The messages are those with which a write is refused.
#[derive(Debug, thiserror::Error)]
pub enum StoredMethodError {
    /// The method's own settings are invalid.
    #[error("{0}")]
    Method(String),
    /// One of its binding rules is invalid.
    #[error("{reason}")]
    Rule {
        /// The rule's ID.
        id: Str,
        /// What is wrong with it.
        reason: String,
    },
}

/// Auth methods at work.
pub struct Logins {
    documents: Documents,
    clock: Arc<dyn WallClock>,
    random: Mutex<ChaCha8Rng>,
    datacenter: Str,
    primary: bool,
}

fn refused(text: impl Into<Str>) -> RequestError {
    RequestError::Refused(text.into())
}

fn unexpected() -> RequestError {
    RequestError::Malformed("access control expected".into())
}

/// Waits for others no longer than it is worth.
async fn limited<T>(asking: impl Future<Output = Result<T, String>>) -> Result<T, RequestError> {
    let answer = timeout(LIMIT, asking).await;
    answer.unwrap_or_else(|_elapsed| Err(format!("no answer within {} s", LIMIT.as_secs()))).map_err(refused)
}

impl Logins {
    /// Checks a method that another cluster stored, with its rules, without contacting its identity provider.
    ///
    /// # Errors
    /// Why logins would not work as configured.
    pub fn check_stored(method: &AuthMethod, rules: &[BindingRule]) -> Result<(), StoredMethodError> {
        method::check(method, None, true).map_err(StoredMethodError::Method)?;
        let settings = Method::read(method).map_err(StoredMethodError::Method)?;
        rules.iter().try_for_each(|rule| {
            binding::check(rule, &settings)
                .map_err(|reason| StoredMethodError::Rule { id: rule.id.clone(), reason })
        })
    }

    /// Asks nobody yet.
    pub fn new(deps: Deps) -> Self {
        Self {
            documents: Documents::new(deps.fetch),
            clock: deps.clock,
            random: Mutex::new(deps.seed.fork("logins")),
            datacenter: deps.datacenter,
            primary: deps.primary,
        }
    }

    /// Answers a request. `token` is that of who asks; nobody needs one to log in.
    ///
    /// # Errors
    /// The texts that clients know.
    pub async fn handle(
        &self,
        state: &dyn State,
        token: &SecretToken,
        request: LoginRequest,
    ) -> Result<LoginAnswer, RequestError> {
        match request {
            LoginRequest::SetMethod(method) => {
                self.check_method(state, &method).await?;
                state.write(Some(token), AclCommand::AuthMethodSet { method }).await?;
                Ok(LoginAnswer::Done)
            }
            LoginRequest::SetRule { rule, create } => {
                check_rule(state, &rule, create).await?;
                state.write(Some(token), AclCommand::BindingRuleSet { rule, create }).await?;
                Ok(LoginAnswer::Done)
            }
            LoginRequest::Login(login) => self.login(state, *login).await,
            LoginRequest::OidcStart(start) => self.start(state, *start).await,
            LoginRequest::OidcReturn(back) => self.come_back(state, *back).await,
        }
    }

    async fn check_method(&self, state: &dyn State, method: &AuthMethod) -> Result<(), RequestError> {
        let stored = find(state, &method.tenancy, &method.name).await?;
        method::check(method, stored.as_deref(), self.primary).map_err(refused)?;
        if !method.namespace_rules.is_empty() && method.tenancy.namespace() != "default" {
            return Err(refused(
                "Invalid Auth Method: NamespaceRules are for methods in the default namespace",
            ));
        }
        let bad = |e: String| format!("Invalid Auth Method: {e}");
        match Method::read(method).map_err(refused)? {
            Method::Jwt(jwt) => limited(async { self.documents.check(&jwt.source).await.map_err(bad) }).await,
            Method::Oidc(oidc) => {
                let source = KeySource::Provider(oidc.provider.clone());
                limited(async { self.documents.check(&source).await.map_err(bad) }).await
            }
            Method::Kubernetes(k) if k.map_namespaces && method.tenancy.namespace() != "default" => {
                Err(refused("Invalid Auth Method: MapNamespaces is for methods in the default namespace"))
            }
            Method::Kubernetes(_) | Method::Aws(_) => Ok(()),
        }
    }

    async fn login(&self, state: &dyn State, login: Login) -> Result<LoginAnswer, RequestError> {
        let method = existing(state, &login.tenancy, &login.method).await?;
        let (bearer, fetch) = (login.bearer.expose(), self.documents.fetch());
        let (known, namespace) = match Method::read(&method).map_err(refused)? {
            Method::Jwt(jwt) => (self.verify_jwt(&jwt, bearer).await?, None),
            Method::Kubernetes(settings) => limited(kubernetes::identify(&settings, bearer, fetch)).await?,
            Method::Aws(settings) => (limited(aws::identify(&settings, bearer, fetch)).await?, None),
            Method::Oidc(_) => {
                let text = format!(
                    "auth method {:?} is of type \"oidc\": log in with a browser",
                    method.name.as_str()
                );
                return Err(refused(text));
            }
        };
        let description = described("token created via login", &login.meta);
        self.token(state, &method, &known, namespace, description).await
    }

    async fn verify_jwt(&self, jwt: &method::Jwt, bearer: &str) -> Result<Identity, RequestError> {
        let now_s = self.now_s();
        let verified = limited(async {
            let token = crate::jwt::Token::read(bearer)?;
            let keys = self.documents.keys_for(&jwt.source, &token).await?;
            let mut expected = jwt.expected.clone();
            if let KeySource::Provider(place) = &jwt.source
                && expected.issuer.is_empty()
            {
                // Several issuers may sign with the same keys.
                expected.issuer = self.documents.issuer(place).await?;
            }
            jwt.mappings.identity(&token.claims(&keys, &expected, now_s)?)
        });
        verified.await
    }

    async fn start(&self, state: &dyn State, start: OidcStart) -> Result<LoginAnswer, RequestError> {
        let method = existing(state, &start.tenancy, &start.method).await?;
        let oidc = of_provider(&method)?;
        let (random, nonce) = {
            let mut rng = self.random.lock();
            (rng.random(), format!("{:016x}{:016x}", rng.next_u64(), rng.next_u64()))
        };
        let begun = Begun {
            redirect_uri: start.redirect_uri.to_string(),
            client_nonce: start.client_nonce.expose().to_owned(),
            nonce,
            verifier: oidc.pkce.then(|| oidc::verifier(self.random.lock().random())),
            meta: start.meta,
        };
        let (name, now_ms) = (full_name(&method), self.clock.unix_ms());
        let url = limited(oidc::begin(&oidc, &name, &begun, &self.documents, random, now_ms)).await?;
        Ok(LoginAnswer::Url(url.into()))
    }

    async fn come_back(&self, state: &dyn State, back: OidcReturn) -> Result<LoginAnswer, RequestError> {
        let method = existing(state, &back.tenancy, &back.method).await?;
        let oidc = of_provider(&method)?;
        let (name, now_ms) = (full_name(&method), self.clock.unix_ms());
        let mut begun = oidc::resume(&oidc, &name, back.state.expose(), back.client_nonce.expose(), now_ms)
            .map_err(refused)?;
        let asked = oidc::identify(&oidc, &begun, back.code.expose(), &self.documents, self.now_s());
        let known = limited(asked).await?;
        begun.meta.extend(back.meta);
        let description = described("token created via OIDC login", &begun.meta);
        self.token(state, &method, &known, None, description).await
    }

    fn now_s(&self) -> i64 {
        i64::try_from(self.clock.unix_ms() / 1000).unwrap_or(i64::MAX)
    }

    fn fresh_id(&self) -> String {
        let bytes = self.random.lock().random();
        uuid::Builder::from_random_bytes(bytes).into_uuid().to_string()
    }

    /// Makes the token of somebody who was recognised.
    async fn token(
        &self,
        state: &dyn State,
        method: &AuthMethod,
        known: &Identity,
        namespace: Option<String>,
        description: String,
    ) -> Result<LoginAnswer, RequestError> {
        let tenancy = owner(state, method, known, namespace).await?;
        let query =
            AclQuery::BindingRules { tenancy: method.tenancy.clone(), auth_method: method.name.clone() };
        let AclAnswer::BindingRules(rules) = state.ask(query).await? else { return Err(unexpected()) };
        let mut bound = Bound::default();
        for rule in rules.iter().filter(|rule| fits(&rule.selector, known)) {
            bound.add(rule, known, &self.datacenter).map_err(refused)?;
        }
        let Bound { services, nodes, templated, roles, policies } = bound;
        let policies = policy_links(state, &tenancy, policies).await?;
        let roles = role_links(state, &tenancy, roles).await?;
        let grants = AclGrants { policies, services, nodes, templated };
        if grants == AclGrants::default() && roles.is_empty() {
            tracing::info!(auth_method = %method.name, "somebody was recognised to whom no binding rule gives anything");
            return Err(RequestError::PermissionDenied("Permission denied".into()));
        }
        let accessor = Str::from(self.fresh_id());
        let elsewhere = tenancy != method.tenancy;
        let token = AclToken {
            accessor: accessor.clone(),
            secret: SecretToken::new(self.fresh_id()),
            description: description.into(),
            grants,
            roles,
            local: method.token_locality != "global",
            auth_method: method.name.clone(),
            auth_method_namespace: Str::new(if elsewhere { method.tenancy.namespace() } else { "" }),
            tenancy,
            ..AclToken::default()
        };
        let ttl_ns = i64::try_from(method.max_token_ttl_ns).unwrap_or(i64::MAX);
        let write = TokenWrite { token, purpose: TokenPurpose::Login, ttl_ns };
        state.write(None, AclCommand::TokenSet(Box::new(write))).await?;
        let AclAnswer::Tokens(made) = state.ask(AclQuery::Token { accessor }).await? else {
            return Err(unexpected());
        };
        // It may be gone already, with its method.
        let made =
            made.into_iter().next().ok_or_else(|| RequestError::PermissionDenied("ACL not found".into()))?;
        tracing::debug!(auth_method = %method.name, accessor = %made.accessor, "somebody has logged in");
        Ok(LoginAnswer::Token(made))
    }
}

async fn find(
    state: &dyn State,
    tenancy: &Tenancy,
    name: &Str,
) -> Result<Option<Arc<AuthMethod>>, RequestError> {
    match state.ask(AclQuery::AuthMethod { tenancy: tenancy.clone(), name: name.clone() }).await? {
        AclAnswer::AuthMethods(found) => Ok(found.into_iter().next()),
        _ => Err(unexpected()),
    }
}

async fn existing(state: &dyn State, tenancy: &Tenancy, name: &Str) -> Result<Arc<AuthMethod>, RequestError> {
    find(state, tenancy, name).await?.ok_or_else(|| {
        let text = format!("ACL not found: auth method {:?} not found", name.as_str());
        RequestError::PermissionDenied(text.into())
    })
}

fn of_provider(method: &AuthMethod) -> Result<Box<method::Oidc>, RequestError> {
    match Method::read(method).map_err(refused)? {
        Method::Oidc(oidc) => Ok(oidc),
        _ => Err(refused(format!("auth method {:?} is not of type \"oidc\"", method.name.as_str()))),
    }
}

fn full_name(method: &AuthMethod) -> String {
    format!("{}/{}/{}", method.tenancy.partition(), method.tenancy.namespace(), method.name)
}

fn described(what: &str, meta: &Map) -> String {
    if meta.is_empty() {
        return what.to_owned();
    }
    let meta: serde_json::Map<_, _> = meta.iter().map(|(k, v)| (k.to_string(), v.as_str().into())).collect();
    format!("{what}: {}", serde_json::Value::Object(meta))
}

async fn check_rule(state: &dyn State, rule: &BindingRule, create: bool) -> Result<(), RequestError> {
    if rule.auth_method.is_empty() {
        return Err(refused("Invalid Binding Rule: no AuthMethod is set"));
    }
    if !create {
        let AclAnswer::BindingRules(stored) =
            state.ask(AclQuery::BindingRule { id: rule.id.clone() }).await?
        else {
            return Err(unexpected());
        };
        match stored.first() {
            None => return Err(refused(format!("cannot find binding rule {}", rule.id))),
            Some(stored) if stored.auth_method != rule.auth_method => {
                return Err(refused("the AuthMethod field of an Binding Rule is immutable"));
            }
            Some(_) => {}
        }
    }
    let method = find(state, &rule.tenancy, &rule.auth_method).await?.ok_or_else(|| {
        refused(format!("cannot find auth method with name {:?}", rule.auth_method.as_str()))
    })?;
    let of_node = rule.bind_type == "node"
        || (rule.bind_type == "templated-policy" && rule.bind_name == "builtin/node");
    if of_node && rule.tenancy.namespace() != "default" {
        return Err(refused(
            "Invalid Binding Rule: node identities are allowed only in the default namespace",
        ));
    }
    binding::check(rule, &Method::read(&method).map_err(refused)?).map_err(refused)
}

/// The namespace of a new token: what the method's kind says, then the first of its rules that fits, then that of the method.
async fn owner(
    state: &dyn State,
    method: &AuthMethod,
    known: &Identity,
    namespace: Option<String>,
) -> Result<Tenancy, RequestError> {
    let namespace = match namespace {
        Some(namespace) => namespace,
        None => match method.namespace_rules.iter().find(|(selector, _)| fits(selector, known)) {
            Some((_, template)) => fill(template, &known.texts).map_err(refused)?,
            None => return Ok(method.tenancy.clone()),
        },
    };
    let tenancy = Tenancy::new(method.tenancy.partition(), &namespace);
    // Earlier releases stored such methods.
    if tenancy != method.tenancy && method.tenancy.namespace() != "default" {
        return Err(refused(format!(
            "auth method {:?} of namespace {:?} cannot create tokens in namespace {namespace:?}",
            method.name.as_str(),
            method.tenancy.namespace()
        )));
    }
    if tenancy == method.tenancy || state.has_namespace(&tenancy).await? {
        return Ok(tenancy);
    }
    Err(refused(format!("namespace {namespace:?} of the new token does not exist")))
}

/// Links to those policies that exist.
async fn policy_links(
    state: &dyn State,
    tenancy: &Tenancy,
    names: Vec<String>,
) -> Result<Vec<AclLink>, RequestError> {
    let mut links = Vec::new();
    for name in names {
        let query = AclQuery::Policy { tenancy: tenancy.clone(), id: Str::default(), name: Str::new(&name) };
        let AclAnswer::Policies(found) = state.ask(query).await? else { return Err(unexpected()) };
        // A claim in another letter case may belong to another identity.
        links.extend(
            found
                .first()
                .filter(|p| p.name == *name)
                .map(|p| AclLink { id: p.id.clone(), name: Str::default() }),
        );
    }
    Ok(links)
}

/// Links to those roles that exist.
async fn role_links(
    state: &dyn State,
    tenancy: &Tenancy,
    names: Vec<String>,
) -> Result<Vec<AclLink>, RequestError> {
    let mut links = Vec::new();
    for name in names {
        let query = AclQuery::Role { tenancy: tenancy.clone(), id: Str::default(), name: Str::new(&name) };
        let AclAnswer::Roles(found) = state.ask(query).await? else { return Err(unexpected()) };
        links.extend(
            found
                .first()
                .filter(|r| r.name == *name)
                .map(|r| AclLink { id: r.id.clone(), name: Str::default() }),
        );
    }
    Ok(links)
}
