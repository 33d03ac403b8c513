//! JSON Web Tokens (RFC 7519): parsing and claim validation. The `jwks` crate verifies signatures.
//!
//! `jsonwebtoken::decode` is not used, because its parser rejects ES512 and padded base64, and its validation reads the system clock. It
//! also lacks Consul's rules, which check `iat` and derive a missing `exp` or `nbf` from the other times.

use base64::Engine as _;
use jwks::{Algorithm, BASE64, Key, Signed};
use serde_json::{Map as Object, Value};

const TOKEN_BYTES_MAX: usize = 64 << 10;
/// Assumed lifetime of a token that lacks `exp` or `nbf`, in seconds.
const LEEWAY_DEFAULT_S: i64 = 150;
const CLOCK_SKEW_DEFAULT_S: i64 = 60;
const INVALID_SIGNATURE: &str = "no known key successfully validated the token signature";

/// A parsed, unverified token.
pub(crate) struct Token<'a> {
    /// The signing input: encoded header and claims.
    message: &'a str,
    algorithm: Algorithm,
    key_id: Option<String>,
    signature: Vec<u8>,
    claims: Object<String, Value>,
}

/// The requirements that a token must meet.
#[derive(Clone, Default, Debug)]
pub(crate) struct Expected {
    /// Allowed algorithms; all when empty.
    pub(crate) algorithms: Vec<Algorithm>,
    /// The required issuer; any if empty.
    pub(crate) issuer: String,
    /// The token must name one of these audiences.
    pub(crate) audiences: Vec<String>,
    /// Leeway for the `exp` claim, in nanoseconds; 0 means the default, negative means none.
    pub(crate) expiration_leeway: i64,
    pub(crate) not_before_leeway: i64,
    pub(crate) clock_skew: i64,
}

/// The registered claims. Times are Unix seconds.
#[derive(Default)]
struct RegisteredClaims<'a> {
    issuer: &'a str,
    audiences: Vec<&'a str>,
    issued: i64,
    not_before: i64,
    expires: i64,
}

/// Decodes a base64url JSON object.
fn part(text: &str) -> Option<Object<String, Value>> {
    match serde_json::from_slice(&BASE64.decode(text).ok()?).ok()? {
        Value::Object(fields) => Some(fields),
        _ => None,
    }
}

fn parse_error(reason: &str) -> String {
    format!("error parsing token: {reason}")
}

/// The decoded parts of a JWT, whether or not its algorithm is supported.
pub(crate) struct Parts<'a> {
    message: &'a str,
    head: Object<String, Value>,
    claims: Object<String, Value>,
    signature: Vec<u8>,
}

impl<'a> Parts<'a> {
    pub(crate) fn read(text: &'a str) -> Result<Self, String> {
        if text.is_empty() {
            return Err("missing jwt".to_owned());
        }
        if text.len() > TOKEN_BYTES_MAX {
            return Err(parse_error(&format!("it is longer than {TOKEN_BYTES_MAX} bytes")));
        }
        let parts: Vec<&str> = text.split('.').collect();
        let [head, claims, signature] = parts[..] else {
            return Err(parse_error("compact JWS format must have three parts"));
        };
        let message = &text[..head.len() + 1 + claims.len()];
        let head = part(head).ok_or_else(|| parse_error("its header is not a base64-encoded JSON object"))?;
        let claims =
            part(claims).ok_or_else(|| parse_error("its claims are not a base64-encoded JSON object"))?;
        let signature = BASE64.decode(signature).map_err(|_e| parse_error("its signature is not base64"))?;
        Ok(Self { message, head, claims, signature })
    }
}

impl<'a> Token<'a> {
    /// Parses a token without verifying it.
    ///
    /// # Errors
    /// The token is malformed, or its algorithm is unsupported.
    pub(crate) fn read(text: &'a str) -> Result<Self, String> {
        let Parts { message, head, claims, signature } = Parts::read(text)?;
        // Critical extensions must be understood (RFC 7515, 4.1.11), and none is supported.
        if head.contains_key("crit") {
            return Err(parse_error("it has critical extensions"));
        }
        let named = head.get("alg").and_then(Value::as_str).unwrap_or_default();
        let algorithm = Algorithm::of_name(named)
            .ok_or_else(|| parse_error(&format!("unexpected signature algorithm {named:?}")))?;
        let key_id = head.get("kid").and_then(Value::as_str).map(str::to_owned);
        Ok(Self { message, algorithm, key_id, signature, claims })
    }

    pub(crate) fn is_signed_by(&self, keys: &[Key]) -> bool {
        let signed = Signed {
            algorithm: self.algorithm,
            key_id: self.key_id.as_deref(),
            message: self.message.as_bytes(),
            signature: &self.signature,
        };
        keys.iter().any(|key| key.verifies(&signed))
    }

    /// Verifies the signature, validates the claims at `now_s`, and returns them.
    ///
    /// # Errors
    /// The token is invalid. The messages match Consul's.
    pub(crate) fn claims(
        self,
        keys: &[Key],
        expected: &Expected,
        now_s: i64,
    ) -> Result<Object<String, Value>, String> {
        if !(expected.algorithms.is_empty() || expected.algorithms.contains(&self.algorithm)) {
            return Err(format!(
                "error parsing token: signature algorithm {:?} is not allowed",
                self.algorithm.to_string()
            ));
        }
        let registered = if self.is_signed_by(keys) { RegisteredClaims::read(&self.claims) } else { None };
        registered.ok_or(INVALID_SIGNATURE)?.check(expected, now_s)?;
        Ok(self.claims)
    }
}

impl<'a> RegisteredClaims<'a> {
    /// Extracts the registered claims of RFC 7519. Returns `None` if one has the wrong type.
    fn read(claims: &'a Object<String, Value>) -> Option<Self> {
        let given = |name: &str| claims.get(name).filter(|value| !value.is_null());
        let time = |name: &str| match given(name) {
            None => Some(0),
            // The float-to-integer cast saturates on out-of-range times.
            Some(Value::Number(n)) => n.as_i64().or_else(|| n.as_f64().map(|n| n as i64)),
            Some(_) => None,
        };
        let text = |name: &str| given(name).map_or(Some(""), Value::as_str);
        let _subject = (text("sub")?, text("jti")?);
        Some(Self {
            issuer: text("iss")?,
            audiences: match given("aud") {
                None => Vec::new(),
                Some(Value::Array(all)) => all.iter().map(Value::as_str).collect::<Option<_>>()?,
                Some(one) => vec![one.as_str()?],
            },
            issued: time("iat")?,
            not_before: time("nbf")?,
            expires: time("exp")?,
        })
    }

    fn check(self, expected: &Expected, now_s: i64) -> Result<(), String> {
        let leeway = |ns: i64, default: i64| match ns {
            0 => default,
            ns => ns.max(0) / 1_000_000_000,
        };
        let (mut not_before, mut expires) = (self.not_before, self.expires);
        if self.issued == 0 && not_before == 0 && expires == 0 {
            return Err("no issue time, notbefore, or expiration time encoded in token".to_owned());
        }
        if expires == 0 {
            expires = self
                .issued
                .max(not_before)
                .saturating_add(leeway(expected.expiration_leeway, LEEWAY_DEFAULT_S));
        }
        if not_before == 0 {
            not_before = match self.issued {
                0 => expires.saturating_sub(leeway(expected.not_before_leeway, LEEWAY_DEFAULT_S)),
                issued => issued,
            };
        }
        let skew = leeway(expected.clock_skew, CLOCK_SKEW_DEFAULT_S);
        let (early, late) = (now_s.saturating_sub(skew), now_s.saturating_add(skew));
        let refuse = |reason: &str| Err(format!("error validating claims: {reason}"));
        if !expected.issuer.is_empty() && expected.issuer != self.issuer {
            return refuse("go-jose/go-jose/jwt: validation failed, invalid issuer claim (iss)");
        }
        if late < not_before {
            return refuse("go-jose/go-jose/jwt: validation failed, token not valid yet (nbf)");
        }
        if early > expires {
            return refuse("go-jose/go-jose/jwt: validation failed, token is expired (exp)");
        }
        if late < self.issued {
            return refuse("go-jose/go-jose/jwt: validation field, token issued in the future (iat)");
        }
        match (expected.audiences.is_empty(), self.audiences.is_empty()) {
            (true, true) => Ok(()),
            (true, false) => refuse("audience claim found in JWT but no audiences are bound"),
            _ if self.audiences.iter().any(|one| expected.audiences.iter().any(|bound| bound == one)) => {
                Ok(())
            }
            _ => refuse("aud claim does not match any bound audience"),
        }
    }
}

/// Whether `aud` contains one of `audiences`.
pub(crate) fn is_for(claims: &Object<String, Value>, audiences: &[String]) -> bool {
    let registered = RegisteredClaims::read(claims).unwrap_or_default();
    registered.audiences.iter().any(|one| audiences.iter().any(|bound| bound == one))
}
