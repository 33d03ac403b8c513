//! Validates the `Access` lists of API gateway listeners and route rules.

use crate::{
    intentions::admission,
    refusal::{Checked, ensure},
    rules::intention,
};
use pattern::Budget;
use service_config::permissions::{jwts_of, needs_http};
use types::entry::IntentionPermission;

/// Maximum number of items in the `Access` list of a listener or rule.
const ACCESS_RULES_MAX: usize = 1024;

/// Validates an access list. `http` is true for HTTP listeners.
pub(super) fn check(key: &str, list: &[IntentionPermission], http: bool, budget: &mut Budget) -> Checked {
    ensure(list.len() <= ACCESS_RULES_MAX, || format!("{key} has more than {ACCESS_RULES_MAX} items"))?;
    for (i, item) in list.iter().enumerate() {
        let field_path = format!("{key}[{i}]");
        if *item == (IntentionPermission { action: item.action.clone(), ..Default::default() }) {
            intention::check_action(&field_path, &item.action)?;
            continue;
        }
        ensure(jwts_of(item).all(|jwt| !jwt.providers.is_empty()), || {
            format!("{field_path}: JWT.Providers must list providers by name")
        })?;
        intention::check_permission(&field_path, item)?;
        admission::check_permission(budget, &field_path, item)?;
        let mut conditions = item.not.iter().map(|not| &not.conditions).chain([&item.conditions]);
        ensure(conditions.all(|c| c.ports.is_empty() && c.mutual_tls.is_none()), || {
            format!("{field_path}: Ports and MutualTLS do not apply at a gateway")
        })?;
        ensure(http || !needs_http(item), || format!("{field_path}: a tcp listener supports only IPs"))?;
    }
    Ok(())
}
