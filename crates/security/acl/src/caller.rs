//! Who asks, and the texts by which they learn what they lack.

use crate::{
    authorizer::Authorizer,
    permission::{LACKS, Level, Permission, Resource},
};
use std::sync::Arc;
use types::{
    RequestError, Str, Tenancy,
    acl::{ANONYMOUS, AclToken},
    error::text::{ACL_NOT_FOUND, PERMISSION_DENIED},
};

/// A token, and what it may do.
#[derive(Clone, Debug)]
pub struct Caller {
    /// Accessor of the token; one of an agent has a name in its place.
    pub accessor: Str,
    /// What the token says of itself, for humans.
    pub description: Str,
    /// When it was made, Unix milliseconds; 0 for one that is not stored.
    pub created_at_ms: u64,
    /// The partition and namespace of the token.
    pub tenancy: Tenancy,
    /// What it may do.
    pub rights: Arc<Authorizer>,
}

impl Caller {
    /// Somebody without a token that is stored.
    pub fn named(accessor: Str, rights: Arc<Authorizer>) -> Self {
        Self { accessor, description: Str::default(), created_at_ms: 0, tenancy: Tenancy::default(), rights }
    }

    /// Who shows this token.
    pub fn of(token: &AclToken, rights: Arc<Authorizer>) -> Self {
        let (accessor, description) = (token.accessor.clone(), token.description.clone());
        Self {
            accessor,
            description,
            created_at_ms: token.created_at_ms,
            tenancy: token.tenancy.clone(),
            rights,
        }
    }

    /// One who may do everything.
    pub fn trusted(accessor: &'static str) -> Self {
        Self::named(Str::new_static(accessor), Arc::new(Authorizer::allow_all()))
    }

    /// Whether the request had no token.
    pub fn is_anonymous(&self) -> bool {
        self.accessor == ANONYMOUS
    }

    /// Whether a permission is there.
    pub fn may(&self, resource: Resource, level: Level, tenancy: &Tenancy, name: &str) -> bool {
        self.rights.allows(resource, level, tenancy, Some(name))
    }

    /// Fails where a permission is missing.
    ///
    /// # Errors
    /// [`RequestError::PermissionDenied`] that names it.
    pub fn require(&self, permission: &Permission) -> Result<(), RequestError> {
        if self.rights.has(permission) { Ok(()) } else { Err(self.denied(permission)) }
    }

    /// The refusal for want of a permission.
    pub fn denied(&self, permission: &Permission) -> RequestError {
        let text = if self.is_anonymous() {
            format!(
                "{PERMISSION_DENIED}: anonymous token {LACKS}{permission}. The anonymous token is used implicitly when a request does not specify a token."
            )
        } else {
            format!("{PERMISSION_DENIED}: token with AccessorID '{}' {LACKS}{permission}", self.accessor)
        };
        RequestError::PermissionDenied(Str::from(text))
    }
}

/// The refusal that tells nothing.
pub fn denied() -> RequestError {
    RequestError::PermissionDenied(Str::new_static(PERMISSION_DENIED))
}

/// The refusal of a token that nobody knows.
pub fn not_found() -> RequestError {
    RequestError::PermissionDenied(Str::new_static(ACL_NOT_FOUND))
}
