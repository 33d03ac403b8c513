//! The server side of auth methods: validates methods and binding rules, verifies logins and issues tokens.

mod auto_config;

pub use auto_config::{AuthorizerError, AutoConfigAuthorizer};

use crate::{
    Identity, aws,
    binding::{self, Bindings, selector_matches},
    documents::Documents,
    kubernetes,
    method::{self, KeySource, Method},
    oidc::{self, PendingLogin},
    template::fill,
};
use cloud_credentials::Fetch;
use parking_lot::Mutex;
use rand::{Rng as _, RngExt as _};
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

const PROVIDER_TIMEOUT: Duration = Duration::from_secs(20);

/// Access to the replicated state with the server's own permissions.
pub trait State: Sync {
    /// Runs an ACL query.
    ///
    /// # Errors
    /// The query fails.
    fn ask(&self, query: AclQuery) -> BoxFuture<'_, Result<AclAnswer, RequestError>>;
    /// Whether the namespace exists.
    ///
    /// # Errors
    /// The query fails.
    fn has_namespace<'a>(&'a self, tenancy: &'a Tenancy) -> BoxFuture<'a, Result<bool, RequestError>>;
    /// Submits a write with the permissions of `token`, or the server's own if it is `None`.
    ///
    /// # Errors
    /// The write fails.
    fn write<'a>(
        &'a self,
        token: Option<&'a SecretToken>,
        command: AclCommand,
    ) -> BoxFuture<'a, Result<(), RequestError>>;
}

/// The dependencies of [`Logins`].
pub struct Deps {
    /// The HTTP client for identity providers.
    pub fetch: Arc<dyn Fetch>,
    /// Wall time.
    pub clock: Arc<dyn WallClock>,
    /// Seed for generating IDs and secrets.
    pub seed: RngSeed,
    /// The local datacenter.
    pub datacenter: Str,
    /// Whether this is the primary datacenter, where global tokens can be created.
    pub primary: bool,
}

/// A validation error of a stored auth method. The messages are the same as for a rejected write.
#[derive(Debug, thiserror::Error)]
pub enum StoredMethodError {
    /// The auth method's configuration is invalid.
    #[error("{0}")]
    Method(String),
    /// One of the method's binding rules is invalid.
    #[error("{reason}")]
    Rule {
        /// The rule's ID.
        id: Str,
        /// The validation error.
        reason: String,
    },
}

/// Handles logins, and writes of auth methods and binding rules.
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
    RequestError::Malformed("ACL result expected".into())
}

async fn with_provider_timeout<T>(call: impl Future<Output = Result<T, String>>) -> Result<T, RequestError> {
    let result = timeout(PROVIDER_TIMEOUT, call).await;
    result
        .unwrap_or_else(|_elapsed| Err(format!("no response within {} s", PROVIDER_TIMEOUT.as_secs())))
        .map_err(refused)
}

impl Logins {
    /// Validates an auth method and its binding rules imported from another cluster, without contacting the identity provider.
    ///
    /// # Errors
    /// The method or one of its rules is invalid.
    pub fn check_stored(method: &AuthMethod, rules: &[BindingRule]) -> Result<(), StoredMethodError> {
        method::check(method, None, true).map_err(StoredMethodError::Method)?;
        let settings = Method::read(method).map_err(StoredMethodError::Method)?;
        token_name(method, &settings.empty_identity()).map_err(StoredMethodError::Method)?;
        rules.iter().try_for_each(|rule| {
            binding::check(rule, &settings)
                .map_err(|reason| StoredMethodError::Rule { id: rule.id.clone(), reason })
        })
    }

    /// Creates the handler without contacting any provider.
    pub fn new(deps: Deps) -> Self {
        Self {
            documents: Documents::new(deps.fetch),
            clock: deps.clock,
            random: Mutex::new(deps.seed.fork("logins")),
            datacenter: deps.datacenter,
            primary: deps.primary,
        }
    }

    /// Handles a request. `token` is the caller's ACL token, which a login does not need.
    ///
    /// # Errors
    /// The request is invalid or denied, or a read or write fails.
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
            LoginRequest::OidcReturn(callback) => self.oidc_callback(state, *callback).await,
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
        let settings = Method::read(method).map_err(refused)?;
        token_name(method, &settings.empty_identity()).map_err(refused)?;
        match settings {
            Method::Jwt(jwt) => {
                with_provider_timeout(async { self.documents.check(&jwt.source).await.map_err(bad) }).await
            }
            Method::Oidc(oidc) => {
                let source = KeySource::Provider(oidc.provider.clone());
                with_provider_timeout(async { self.documents.check(&source).await.map_err(bad) }).await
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
        let (identity, namespace) = match Method::read(&method).map_err(refused)? {
            Method::Jwt(jwt) => (self.verify_jwt(&jwt, bearer).await?, None),
            Method::Kubernetes(settings) => {
                with_provider_timeout(kubernetes::identify(&settings, bearer, fetch)).await?
            }
            Method::Aws(settings) => {
                (with_provider_timeout(aws::identify(&settings, bearer, fetch)).await?, None)
            }
            Method::Oidc(_) => {
                let text = format!(
                    "auth method {:?} is of type \"oidc\": log in with a browser",
                    method.name.as_str()
                );
                return Err(refused(text));
            }
        };
        let description = description_with_meta("token created via login", &login.meta);
        self.token(state, &method, &identity, namespace, description).await
    }

    async fn verify_jwt(&self, jwt: &method::Jwt, bearer: &str) -> Result<Identity, RequestError> {
        let now_s = self.now_s();
        let verified = with_provider_timeout(async {
            let token = crate::jwt::Token::read(bearer)?;
            let keys = self.documents.keys_for(&jwt.source, &token).await?;
            let mut expected = jwt.expected.clone();
            if let KeySource::Provider(endpoint) = &jwt.source
                && expected.issuer.is_empty()
            {
                // Require the provider's issuer, because several issuers may share signing keys.
                expected.issuer = self.documents.issuer(endpoint).await?;
            }
            jwt.mappings.identity(&token.claims(&keys, &expected, now_s)?)
        });
        verified.await
    }

    async fn start(&self, state: &dyn State, start: OidcStart) -> Result<LoginAnswer, RequestError> {
        let method = existing(state, &start.tenancy, &start.method).await?;
        let oidc = oidc_settings(&method)?;
        let (random, nonce) = {
            let mut rng = self.random.lock();
            (rng.random(), format!("{:016x}{:016x}", rng.next_u64(), rng.next_u64()))
        };
        let pending = PendingLogin {
            redirect_uri: start.redirect_uri.to_string(),
            client_nonce: start.client_nonce.expose().to_owned(),
            nonce,
            verifier: oidc.pkce.then(|| oidc::verifier(self.random.lock().random())),
            meta: start.meta,
        };
        let (name, now_ms) = (full_name(&method), self.clock.unix_ms());
        let url = with_provider_timeout(oidc::begin(&oidc, &name, &pending, &self.documents, random, now_ms))
            .await?;
        Ok(LoginAnswer::Url(url.into()))
    }

    async fn oidc_callback(
        &self,
        state: &dyn State,
        callback: OidcReturn,
    ) -> Result<LoginAnswer, RequestError> {
        let method = existing(state, &callback.tenancy, &callback.method).await?;
        let oidc = oidc_settings(&method)?;
        let (name, now_ms) = (full_name(&method), self.clock.unix_ms());
        let mut pending =
            oidc::resume(&oidc, &name, callback.state.expose(), callback.client_nonce.expose(), now_ms)
                .map_err(refused)?;
        let verification =
            oidc::identify(&oidc, &pending, callback.code.expose(), &self.documents, self.now_s());
        let identity = with_provider_timeout(verification).await?;
        pending.meta.extend(callback.meta);
        let description = description_with_meta("token created via OIDC login", &pending.meta);
        self.token(state, &method, &identity, None, description).await
    }

    fn now_s(&self) -> i64 {
        i64::try_from(self.clock.unix_ms() / 1000).unwrap_or(i64::MAX)
    }

    fn fresh_id(&self) -> String {
        let bytes = self.random.lock().random();
        uuid::Builder::from_random_bytes(bytes).into_uuid().to_string()
    }

    /// Applies the binding rules to a verified identity and creates its ACL token.
    async fn token(
        &self,
        state: &dyn State,
        method: &AuthMethod,
        identity: &Identity,
        namespace: Option<String>,
        description: String,
    ) -> Result<LoginAnswer, RequestError> {
        let tenancy = token_tenancy(state, method, identity, namespace).await?;
        let query =
            AclQuery::BindingRules { tenancy: method.tenancy.clone(), auth_method: method.name.clone() };
        let AclAnswer::BindingRules(rules) = state.ask(query).await? else { return Err(unexpected()) };
        let mut bound = Bindings::default();
        for rule in rules.iter().filter(|rule| selector_matches(&rule.selector, identity)) {
            bound.add(rule, identity, &self.datacenter).map_err(refused)?;
        }
        let Bindings { services, nodes, templated, roles, policies } = bound;
        let policies = policy_links(state, &tenancy, policies).await?;
        let roles = role_links(state, &tenancy, roles).await?;
        let grants = AclGrants { policies, services, nodes, templated };
        if grants == AclGrants::default() && roles.is_empty() {
            tracing::info!(auth_method = %method.name, "login denied: no binding rule grants anything to this identity");
            return Err(RequestError::PermissionDenied("Permission denied".into()));
        }
        let accessor = Str::from(self.fresh_id());
        let in_other_namespace = tenancy != method.tenancy;
        let token = AclToken {
            accessor: accessor.clone(),
            secret: SecretToken::new(self.fresh_id()),
            name: token_name(method, identity).map_err(refused)?.into(),
            description: description.into(),
            grants,
            roles,
            local: method.token_locality != "global",
            auth_method: method.name.clone(),
            auth_method_namespace: Str::new(if in_other_namespace { method.tenancy.namespace() } else { "" }),
            tenancy,
            ..AclToken::default()
        };
        let ttl_ns = i64::try_from(method.max_token_ttl_ns).unwrap_or(i64::MAX);
        let write = TokenWrite { token, purpose: TokenPurpose::Login, ttl_ns };
        state.write(None, AclCommand::TokenSet(Box::new(write))).await?;
        let AclAnswer::Tokens(created) = state.ask(AclQuery::Token { accessor }).await? else {
            return Err(unexpected());
        };
        // The token may already have been deleted together with its auth method.
        let created = created
            .into_iter()
            .next()
            .ok_or_else(|| RequestError::PermissionDenied("ACL not found".into()))?;
        tracing::debug!(auth_method = %method.name, accessor = %created.accessor, "login succeeded");
        Ok(LoginAnswer::Token(created))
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

fn oidc_settings(method: &AuthMethod) -> Result<Box<method::Oidc>, RequestError> {
    match Method::read(method).map_err(refused)? {
        Method::Oidc(oidc) => Ok(oidc),
        _ => Err(refused(format!("auth method {:?} is not of type \"oidc\"", method.name.as_str()))),
    }
}

fn full_name(method: &AuthMethod) -> String {
    format!("{}/{}/{}", method.tenancy.partition(), method.tenancy.namespace(), method.name)
}

/// Interpolates the method's `TokenNameFormat`.
fn token_name(method: &AuthMethod, identity: &Identity) -> Result<String, String> {
    let mut variables = identity.texts.clone();
    variables.insert("auth_method_name".into(), method.name.clone());
    variables.insert("auth_method_type".into(), method.kind.clone());
    fill(&method.token_name_format, &variables)
        .map_err(|why| format!("Invalid Auth Method: TokenNameFormat: {why}"))
}

fn description_with_meta(prefix: &str, meta: &Map) -> String {
    if meta.is_empty() {
        return prefix.to_owned();
    }
    let meta: serde_json::Map<_, _> = meta.iter().map(|(k, v)| (k.to_string(), v.as_str().into())).collect();
    format!("{prefix}: {}", serde_json::Value::Object(meta))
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
    let binds_node = rule.bind_type == "node"
        || (rule.bind_type == "templated-policy" && rule.bind_name == "builtin/node");
    if binds_node && rule.tenancy.namespace() != "default" {
        return Err(refused(
            "Invalid Binding Rule: node identities are allowed only in the default namespace",
        ));
    }
    binding::check(rule, &Method::read(&method).map_err(refused)?).map_err(refused)
}

/// Selects a new token's namespace: `namespace` if given, else the first matching namespace rule, else the method's own.
async fn token_tenancy(
    state: &dyn State,
    method: &AuthMethod,
    identity: &Identity,
    namespace: Option<String>,
) -> Result<Tenancy, RequestError> {
    let namespace = match namespace {
        Some(namespace) => namespace,
        None => {
            match method.namespace_rules.iter().find(|(selector, _)| selector_matches(selector, identity)) {
                Some((_, template)) => fill(template, &identity.texts).map_err(refused)?,
                None => return Ok(method.tenancy.clone()),
            }
        }
    };
    let tenancy = Tenancy::new(method.tenancy.partition(), &namespace);
    // Only an auth method in the default namespace may create tokens in other namespaces. Check that here, because earlier releases stored
    // methods without this check.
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

/// Resolves policy names to links, skipping unknown names.
async fn policy_links(
    state: &dyn State,
    tenancy: &Tenancy,
    names: Vec<String>,
) -> Result<Vec<AclLink>, RequestError> {
    let mut links = Vec::new();
    for name in names {
        let query = AclQuery::Policy { tenancy: tenancy.clone(), id: Str::default(), name: Str::new(&name) };
        let AclAnswer::Policies(found) = state.ask(query).await? else { return Err(unexpected()) };
        // Match the policy name case-sensitively, because a claim that differs in case may belong to another identity.
        links.extend(
            found
                .first()
                .filter(|p| p.name == *name)
                .map(|p| AclLink { id: p.id.clone(), name: Str::default() }),
        );
    }
    Ok(links)
}

/// Resolves role names to links, skipping unknown names.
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
