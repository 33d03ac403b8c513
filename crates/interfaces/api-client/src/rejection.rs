//! Classifies error responses. The API tells these cases apart only by their text; this is the one module that matches on it.

/// Why the agent rejected a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rejection<'a> {
    /// The ACL system has already been bootstrapped.
    AlreadyBootstrapped,
    /// The intention cannot be written through the legacy, ID-based API.
    LegacyIntentionApi,
    /// Plain HTTP was sent to an HTTPS listener.
    HttpsRequired,
    /// The request's namespace does not exist.
    NamespaceNotFound,
    /// A binding rule gave a login a name that is not valid for its type.
    InvalidBindName,
    /// The requested ACL object does not exist.
    ObjectNotFound,
    /// The request's token is unknown.
    TokenNotFound,
    /// The request's token lacks a permission.
    MissingPermission {
        /// Such as `key:write`.
        permission: &'a str,
        /// Name of the resource; empty if it has none.
        name: &'a str,
    },
    /// Any other 401 or 403.
    Denied,
}

impl<'a> Rejection<'a> {
    pub(crate) fn of(status: u16, body: &'a str) -> Option<Self> {
        let has = |text| body.contains(text);
        Some(match status {
            _ if has("bootstrap no longer allowed") => Self::AlreadyBootstrapped,
            401 | 403 if has("does not exist") => Self::ObjectNotFound,
            401 | 403 if has("ACL not found") && !has("bootstrapped") => Self::TokenNotFound,
            401 | 403 => Self::missing_permission(body).unwrap_or(Self::Denied),
            400 if has("HTTPS server") => Self::HttpsRequired,
            400 if body.starts_with("Namespace ") && has(" does not exist") => Self::NamespaceNotFound,
            _ if has("invalid bind name") => Self::InvalidBindName,
            _ if has("legacy intention API") || has("legacy APIs") => Self::LegacyIntentionApi,
            _ => return None,
        })
    }

    fn missing_permission(body: &'a str) -> Option<Self> {
        let (permission, rest) = body.split_once("lacks permission '")?.1.split_once('\'')?;
        let name =
            rest.strip_prefix(" on \"").and_then(|rest| rest.split_once('"')).map_or("", |(name, _)| name);
        Some(Self::MissingPermission { permission, name })
    }
}
