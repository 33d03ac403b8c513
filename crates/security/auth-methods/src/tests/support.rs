//! Test signing keys, a mock HTTP client and a mock state.

use crate::{Deps, Logins, State};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use cloud_credentials::{Fetch, FetchError, FetchResponse, Request};
use jwks::BASE64;
use parking_lot::Mutex;
use ring::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _},
};
use runtime::{BoxFuture, RngSeed, TestClock};
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Arc};
use types::{
    Opaque, RequestError, SecretToken, Str, Tenancy,
    acl::{AclAnswer, AclCommand, AclPolicy, AclQuery, AclRole, AclToken, AuthMethod, BindingRule},
    login::{Login, LoginAnswer, LoginRequest},
};

/// The fixed current time of all tests, in Unix seconds.
pub const NOW: i64 = 1_800_000_000;

/// Signs JWTs with a generated P-256 key.
pub struct Signer(EcdsaKeyPair, &'static str);

impl Signer {
    pub fn new(id: &'static str) -> Self {
        let (kind, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
        let made = EcdsaKeyPair::generate_pkcs8(kind, &random).unwrap();
        Self(EcdsaKeyPair::from_pkcs8(kind, made.as_ref(), &random).unwrap(), id)
    }

    pub fn token(&self, claims: &Value) -> String {
        let head = json!({"alg": "ES256", "kid": self.1});
        let message = format!("{}.{}", BASE64.encode(head.to_string()), BASE64.encode(claims.to_string()));
        let signature = self.0.sign(&SystemRandom::new(), message.as_bytes()).unwrap();
        format!("{message}.{}", BASE64.encode(signature))
    }

    pub fn pem(&self) -> String {
        pem("3059301306072a8648ce3d020106082a8648ce3d030107034200", self.0.public_key().as_ref())
    }

    pub fn jwk(&self) -> Value {
        let point = self.0.public_key().as_ref();
        let (x, y) = (BASE64.encode(&point[1..33]), BASE64.encode(&point[33..]));
        json!({"kty": "EC", "crv": "P-256", "use": "sig", "kid": self.1, "x": x, "y": y})
    }
}

/// Encodes a public key as PEM, prefixed with the DER header `head` that identifies its algorithm.
pub fn pem(head: &str, key: &[u8]) -> String {
    let digit = |at| u8::from_str_radix(&head[at..at + 2], 16).unwrap();
    let whole: Vec<u8> = (0..head.len()).step_by(2).map(digit).chain(key.iter().copied()).collect();
    format!("-----BEGIN PUBLIC KEY-----\n{}\n-----END PUBLIC KEY-----\n", STANDARD.encode(whole))
}

/// A mock HTTP client that stands in for the identity providers.
#[derive(Default)]
pub struct MockHttp {
    answers: Mutex<BTreeMap<String, FetchResponse>>,
    asked: Mutex<Vec<Request>>,
}

impl MockHttp {
    pub fn on(&self, what: &str, answer: (u16, &str, String)) {
        let (status, content_type, body) = answer;
        let answer =
            FetchResponse { status, content_type: content_type.to_owned(), body, ..FetchResponse::default() };
        self.answers.lock().insert(what.to_owned(), answer);
    }
    pub fn redirect(&self, from: &str, to: &str) {
        let answer = FetchResponse { status: 302, location: to.to_owned(), ..FetchResponse::default() };
        self.answers.lock().insert(format!("GET {from}"), answer);
    }
    pub fn on_json(&self, what: &str, body: &Value) {
        self.on(what, (200, "application/json", body.to_string()));
    }
    /// Returns the requests received since the last call.
    pub fn asked(&self) -> Vec<Request> {
        std::mem::take(&mut *self.asked.lock())
    }
}

impl Fetch for MockHttp {
    fn fetch(&self, request: Request) -> BoxFuture<'_, Result<FetchResponse, FetchError>> {
        let what = format!("{} {}", request.method, request.url);
        self.asked.lock().push(request);
        let answer = self.answers.lock().get(&what).cloned();
        Box::pin(std::future::ready(
            answer.ok_or_else(|| FetchError::Transport(format!("{what}: connection refused"))),
        ))
    }
}

/// A mock state that records writes.
#[derive(Default)]
pub struct Stored {
    pub methods: Mutex<Vec<Arc<AuthMethod>>>,
    pub rules: Mutex<Vec<Arc<BindingRule>>>,
    pub tokens: Mutex<Vec<Arc<AclToken>>>,
    /// The TTLs of the created tokens, in nanoseconds.
    pub ttls: Mutex<Vec<i64>>,
}

impl State for Stored {
    fn ask(&self, query: AclQuery) -> BoxFuture<'_, Result<AclAnswer, RequestError>> {
        let answer = match query {
            AclQuery::AuthMethod { tenancy, name } => {
                let all = self.methods.lock();
                AclAnswer::AuthMethods(
                    all.iter()
                        .rev()
                        .find(|m| m.name == name && m.tenancy == tenancy)
                        .cloned()
                        .into_iter()
                        .collect(),
                )
            }
            AclQuery::BindingRule { id } => {
                AclAnswer::BindingRules(self.rules.lock().iter().filter(|r| r.id == id).cloned().collect())
            }
            AclQuery::BindingRules { auth_method, .. } => {
                let all = self.rules.lock();
                AclAnswer::BindingRules(
                    all.iter().filter(|r| r.auth_method == auth_method).cloned().collect(),
                )
            }
            AclQuery::Role { name, .. } if name == "dev" => AclAnswer::Roles(vec![Arc::new(AclRole {
                id: "id-of-dev".into(),
                name,
                ..AclRole::default()
            })]),
            AclQuery::Role { .. } => AclAnswer::Roles(Vec::new()),
            AclQuery::Policy { name, .. } if name == "team/read" => {
                AclAnswer::Policies(vec![Arc::new(AclPolicy {
                    id: "id-of-read".into(),
                    name,
                    ..AclPolicy::default()
                })])
            }
            AclQuery::Policy { .. } => AclAnswer::Policies(Vec::new()),
            AclQuery::Token { accessor } => AclAnswer::Tokens(
                self.tokens.lock().iter().filter(|t| t.accessor == accessor).cloned().collect(),
            ),
            other => panic!("{other:?}"),
        };
        Box::pin(std::future::ready(Ok(answer)))
    }

    fn has_namespace<'a>(&'a self, tenancy: &'a Tenancy) -> BoxFuture<'a, Result<bool, RequestError>> {
        Box::pin(std::future::ready(Ok(tenancy.namespace() == "team")))
    }

    fn write<'a>(
        &'a self,
        token: Option<&'a SecretToken>,
        command: AclCommand,
    ) -> BoxFuture<'a, Result<(), RequestError>> {
        match (token, command) {
            (Some(_), AclCommand::AuthMethodSet { method }) => self.methods.lock().push(Arc::new(*method)),
            (Some(_), AclCommand::BindingRuleSet { rule, .. }) => self.rules.lock().push(Arc::new(*rule)),
            (None, AclCommand::TokenSet(write)) => {
                self.ttls.lock().push(write.ttl_ns);
                self.tokens.lock().push(Arc::new(write.token));
            }
            other => panic!("{other:?}"),
        }
        Box::pin(std::future::ready(Ok(())))
    }
}

/// A server with its mocks.
pub struct Server {
    pub logins: Logins,
    pub web: Arc<MockHttp>,
    pub stored: Stored,
    pub clock: Arc<TestClock>,
}

impl Default for Server {
    fn default() -> Self {
        let (web, clock) = (Arc::<MockHttp>::default(), Arc::new(TestClock::at(NOW as u64 * 1000)));
        let deps = Deps {
            fetch: web.clone(),
            clock: clock.clone(),
            seed: RngSeed::fixed(1),
            datacenter: "dc1".into(),
            primary: true,
        };
        Self { logins: Logins::new(deps), web, stored: Stored::default(), clock }
    }
}

impl Server {
    pub async fn ask(&self, request: LoginRequest) -> Result<LoginAnswer, String> {
        let token = SecretToken::new("of the request");
        self.logins.handle(&self.stored, &token, request).await.map_err(|e| e.to_string())
    }

    /// Stores an auth method of type `kind`.
    pub async fn method(&self, kind: &str, config: &Value) -> Result<(), String> {
        self.ask(LoginRequest::SetMethod(Box::new(method(kind, config)))).await.map(|_| ())
    }

    /// Stores a binding rule for the auth method `m`.
    pub async fn rule(&self, selector: &str, kind: &str, name: &str) -> Result<(), String> {
        let rule = BindingRule {
            id: format!("{kind} {name}").into(),
            auth_method: "m".into(),
            selector: selector.into(),
            bind_type: kind.into(),
            bind_name: name.into(),
            ..BindingRule::default()
        };
        self.ask(LoginRequest::SetRule { rule: Box::new(rule), create: true }).await.map(|_| ())
    }

    /// Logs in with the method `m`.
    pub async fn login(&self, bearer: &str) -> Result<Arc<AclToken>, String> {
        let meta = [(Str::new("pod"), Str::new("p1"))].into();
        let login = Login { method: "m".into(), bearer: SecretToken::new(bearer), meta, ..Login::default() };
        token(self.ask(LoginRequest::Login(Box::new(login))).await?)
    }
}

pub fn token(answer: LoginAnswer) -> Result<Arc<AclToken>, String> {
    match answer {
        LoginAnswer::Token(token) => Ok(token),
        other => Err(format!("{other:?}")),
    }
}

pub fn method(kind: &str, config: &Value) -> AuthMethod {
    let config = Some(Opaque::from_json(config));
    AuthMethod { name: "m".into(), kind: kind.into(), config, ..AuthMethod::default() }
}
