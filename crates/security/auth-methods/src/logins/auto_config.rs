//! `auto_config`: verifies the intro token of a client agent, and issues its agent token.

use super::{Logins, State, refused, unexpected};
use crate::{
    binding::selector_matches,
    method::{Jwt, claim_shape},
    template::fill,
};
use cloud_credentials::quoted;
use filter::Filter;
use ring::digest::{SHA256, digest};
use serde_json::Value;
use std::sync::Arc;
use types::{
    RequestError, SecretToken, Str, Tenancy,
    acl::{
        AclAnswer, AclCommand, AclGrants, AclQuery, AclToken, NodeIdentity, TokenPurpose, TokenWrite,
        builtin::is_identity_name,
    },
    record::Map,
};

/// The validated settings of `auto_config.authorization.static`.
pub struct AutoConfigAuthorizer {
    jwt: Jwt,
    assertions: Vec<Str>,
    /// Whether an assertion uses `${partition}`. If none does, intro tokens are valid only for the default partition.
    checks_partition: bool,
}

/// An invalid setting in `auto_config.authorization.static`.
#[derive(Debug, thiserror::Error)]
pub enum AuthorizerError {
    /// The settings for verifying a JWT are invalid.
    #[error("auto_config.authorization.static has invalid configuration: {0}")]
    Jwt(String),
    /// A claim assertion is invalid.
    #[error("auto_config.authorization.static.claim_assertion {assertion:?} is invalid: {reason}")]
    Assertion {
        /// The assertion as it was written.
        assertion: String,
        /// The validation error.
        reason: String,
    },
}

impl AutoConfigAuthorizer {
    /// Validates the authorizer's settings. `config` has the shape of a `jwt` auth method's `Config`.
    ///
    /// # Errors
    /// Names the invalid setting.
    pub fn new(config: &Value, assertions: &[Str]) -> Result<Self, AuthorizerError> {
        let jwt = Jwt::read(config).map_err(AuthorizerError::Jwt)?;
        for assertion in assertions {
            expand(assertion, "node", "partition")
                .and_then(|sample| Filter::over_names(&sample, claim_shape).map_err(|e| e.to_string()))
                .map_err(|reason| AuthorizerError::Assertion { assertion: assertion.to_string(), reason })?;
        }
        let checks_partition = assertions.iter().any(|text| expand(text, "", "a") != expand(text, "", "b"));
        Ok(Self { jwt, assertions: assertions.to_vec(), checks_partition })
    }
}

/// Substitutes the lower-cased node and partition into an assertion. In a `matches` regex, dots in the node name are escaped.
fn expand(assertion: &str, node: &str, partition: &str) -> Result<String, String> {
    const MATCHES: &str = "matches";
    let variables = |node: &str| -> Map {
        let all = [("node", node), ("partition", partition), ("segment", "")];
        all.into_iter().map(|(name, value)| (Str::new_static(name), Str::new(value))).collect()
    };
    let (plain, escaped) = (variables(node), variables(&node.replace('.', "[.]")));
    let (mut out, mut rest) = (String::new(), assertion);
    while let Some(at) = rest.find(MATCHES) {
        let operand = rest[at + MATCHES.len()..].trim_start();
        let end = match operand.chars().next() {
            Some(quote @ ('"' | '`')) => operand[1..].find(quote).map(|inner| inner + 2),
            _ => operand.find(char::is_whitespace),
        };
        let (pattern, after) = operand.split_at(end.unwrap_or(operand.len()));
        out += &fill(&rest[..rest.len() - operand.len()], &plain)?;
        out += &fill(pattern, &escaped)?;
        rest = after;
    }
    Ok(out + &fill(rest, &plain)?)
}

/// Rejects a name with a character that could change the meaning of an assertion. The error does not include the name.
fn check_name(field: &str, name: &str, dots: bool) -> Result<(), RequestError> {
    let lower = name.to_ascii_lowercase();
    if is_identity_name(&if dots { lower.replace('.', "-") } else { lower }) {
        return Ok(());
    }
    let inner = if dots { "'.', '-' and '_'" } else { "'-' and '_'" };
    Err(refused(format!(
        "Invalid request field: {field} must be at most 256 letters and digits, with {inner} between them"
    )))
}

/// Derives the accessor ID of a node's token from the node, so that repeated and concurrent requests get the same token.
fn accessor(tenancy: &Tenancy, identity: &NodeIdentity) -> Str {
    let name = format!("auto_config/{}/{}/{}", identity.datacenter, tenancy.partition(), identity.node);
    let hash = digest(&SHA256, name.to_ascii_lowercase().as_bytes());
    let bytes = hash.as_ref().first_chunk().copied().unwrap_or_default();
    uuid::Builder::from_random_bytes(bytes).into_uuid().to_string().into()
}

async fn stored(state: &dyn State, accessor: &Str) -> Result<Option<Arc<AclToken>>, RequestError> {
    match state.ask(AclQuery::Token { accessor: accessor.clone() }).await? {
        AclAnswer::Tokens(found) => Ok(found.into_iter().next()),
        _ => Err(unexpected()),
    }
}

impl Logins {
    /// Checks that `intro_token` entitles its holder to be `node` in `partition`.
    ///
    /// # Errors
    /// A name is invalid, the token does not verify, or an assertion does not hold. The messages match Consul's.
    pub async fn authorize_node(
        &self,
        authorizer: &AutoConfigAuthorizer,
        node: &str,
        partition: &str,
        intro_token: &SecretToken,
    ) -> Result<(), RequestError> {
        let denied = |why: &str| RequestError::PermissionDenied(format!("Permission denied: {why}").into());
        check_name("node", node, true)?;
        check_name("partition", partition, false)?;
        let claims = self.verify_jwt(&authorizer.jwt, intro_token.expose()).await;
        let claims =
            claims.map_err(|e| denied(&format!("Failed JWT authorization: {}", quoted(&e.to_string()))))?;
        if !authorizer.checks_partition && !Tenancy::new(partition, "").is_default() {
            return Err(denied(
                "a claim assertion must check ${partition} to admit clients of other partitions",
            ));
        }
        let holds = |assertion: &Str| {
            expand(assertion, node, partition)
                .is_ok_and(|text| !text.is_empty() && selector_matches(&text, &claims))
        };
        if authorizer.assertions.iter().all(holds) {
            Ok(())
        } else {
            Err(denied("Failed JWT claim assertion"))
        }
    }

    /// Returns the local token of an authorized node. The first request creates it, and later ones reuse it.
    ///
    /// # Errors
    /// A read or write failed.
    pub async fn node_token(
        &self,
        state: &dyn State,
        tenancy: &Tenancy,
        node: &str,
    ) -> Result<SecretToken, RequestError> {
        let identity = NodeIdentity { node: Str::new(node), datacenter: self.datacenter.clone() };
        let accessor = accessor(tenancy, &identity);
        let usable = |token: &Arc<AclToken>| {
            token.tenancy == *tenancy
                && token.grants.nodes.contains(&identity)
                && token.expires_at_ms.is_none()
        };
        match stored(state, &accessor).await? {
            Some(token) if usable(&token) => return Ok(token.secret.clone()),
            Some(_) => state.write(None, AclCommand::TokenDelete { accessor: accessor.clone() }).await?,
            None => {}
        }
        let secret = SecretToken::new(self.fresh_id());
        let token = AclToken {
            accessor: accessor.clone(),
            secret: secret.clone(),
            description: format!("Auto Config Token for Node {node:?}").into(),
            grants: AclGrants { nodes: vec![identity.clone()], ..AclGrants::default() },
            local: true,
            tenancy: tenancy.clone(),
            ..AclToken::default()
        };
        let write = TokenWrite { token, purpose: TokenPurpose::Login, ttl_ns: 0 };
        match state.write(None, AclCommand::TokenSet(Box::new(write))).await {
            Ok(()) => Ok(secret),
            // A concurrent request may have created the token.
            Err(e) => {
                stored(state, &accessor).await?.filter(usable).map(|token| token.secret.clone()).ok_or(e)
            }
        }
    }
}
