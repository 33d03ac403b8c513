//! What `migrate bridge`, the agents and the servers all know.

/// The name of the session that the bridge renews while it is current.
pub const HEARTBEAT: &str = "praetor-migrate-bridge";
/// The key whose value shows that two clusters are those of one migration.
pub const PAIRING_KEY: &str = "praetor-migrate/bridge/id";
/// The query parameter that keeps a request from being forwarded to Consul.
pub const NO_FORWARD: &str = "no-forward";

/// Whether Consul answers this request during a migration. For a write to the catalog, that also depends on the node.
pub fn is_forwarded(method: &str, path: &str) -> bool {
    let Some(path) = path.strip_prefix("/v1/") else { return false };
    if path.starts_with("kv/") || path.starts_with("session/") || path == "txn" {
        return true;
    }
    let is_below =
        |route: &str| path.strip_prefix(route).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    let written = [
        "acl/token",
        "acl/policy",
        "acl/role",
        "acl/auth-method",
        "acl/binding-rule",
        "acl/login",
        "acl/logout",
        "catalog/register",
        "catalog/deregister",
        "config",
        "connect/intentions",
        "query",
    ];
    method != "GET" && written.into_iter().any(is_below)
}

#[cfg(test)]
mod tests {
    use super::is_forwarded;

    #[test]
    fn only_what_consul_owns_is_forwarded() {
        for yes in [
            "GET /v1/kv/a",
            "PUT /v1/txn",
            "PUT /v1/acl/token/x/clone",
            "DELETE /v1/config/a/b",
            "POST /v1/query",
        ] {
            assert!(yes.split_once(' ').is_some_and(|(method, path)| is_forwarded(method, path)), "{yes}");
        }
        for no in [
            "GET /v1/config/a",
            "PUT /v1/config-txn",
            "PUT /v1/agent/reload",
            "PUT /v1/acl/bootstrap",
            "PUT /v1/kv-history/a",
            "PUT /kv/a",
        ] {
            assert!(no.split_once(' ').is_some_and(|(method, path)| !is_forwarded(method, path)), "{no}");
        }
    }
}
