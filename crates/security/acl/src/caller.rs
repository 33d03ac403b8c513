//! The authenticated caller of a request, and permission-denied errors.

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

/// A resolved token and its permissions.
#[derive(Clone, Debug)]
pub struct Caller {
    /// The token's accessor ID, or a name for an agent-internal token.
    pub accessor: Str,
    /// The token's description.
    pub description: Str,
    /// Creation time in Unix milliseconds; 0 if the token is not stored.
    pub created_at_ms: u64,
    /// The partition and namespace of the token.
    pub tenancy: Tenancy,
    /// The token's compiled permissions.
    pub rights: Arc<Authorizer>,
}

impl Caller {
    /// Creates a caller that has no stored token.
    pub fn named(accessor: Str, rights: Arc<Authorizer>) -> Self {
        Self { accessor, description: Str::default(), created_at_ms: 0, tenancy: Tenancy::default(), rights }
    }

    /// Creates the caller for a stored token.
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

    /// Creates a caller with all permissions.
    pub fn trusted(accessor: &'static str) -> Self {
        Self::named(Str::new_static(accessor), Arc::new(Authorizer::allow_all()))
    }

    /// Whether the request had no token.
    pub fn is_anonymous(&self) -> bool {
        self.accessor == ANONYMOUS
    }

    /// Whether the caller has `level` on the named resource.
    pub fn may(&self, resource: Resource, level: Level, tenancy: &Tenancy, name: &str) -> bool {
        self.rights.allows(resource, level, tenancy, Some(name))
    }

    /// Checks that the caller has a permission.
    ///
    /// # Errors
    /// [`RequestError::PermissionDenied`], naming the permission.
    pub fn require(&self, permission: &Permission) -> Result<(), RequestError> {
        if self.rights.has(permission) { Ok(()) } else { Err(self.denied(permission)) }
    }

    /// Builds the error for a missing permission.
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

/// The generic permission-denied error, which names no permission.
pub fn denied() -> RequestError {
    RequestError::PermissionDenied(Str::new_static(PERMISSION_DENIED))
}

/// The error for an unknown token.
pub fn not_found() -> RequestError {
    RequestError::PermissionDenied(Str::new_static(ACL_NOT_FOUND))
}
