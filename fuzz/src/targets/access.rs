//! Fuzzes ACL rules.

use acl::{
    Authorizer, Defaults, Level,
    rules::{self, Label, Rule},
};
use types::Tenancy;

/// Input: the rules of a policy, which are evaluated in the default namespace and in another partition.
pub(super) fn acl_rules(input: &[u8]) {
    let Ok(text) = str::from_utf8(input) else { return };
    for home in [Tenancy::default(), Tenancy::new("p", "team")] {
        let Ok(policy) = rules::read(text, &home) else { continue };
        for allow in [false, true] {
            check(&policy.rules, &home, Defaults { allow, lists_keys: true });
        }
    }
}

/// Checks invariants for the resource that each ACL rule names. Rule order must not matter, `write` must imply `read`, and an exact `deny`
/// must win. A namespace's policy must grant nothing in another partition.
fn check(rules: &[Rule], home: &Tenancy, defaults: Defaults) {
    let (rights, reversed) =
        (Authorizer::new(rules, defaults), Authorizer::new(rules.iter().rev(), defaults));
    for Rule { zone, resource, label, level, .. } in rules.iter().take(16) {
        let tenancy = Tenancy::new(zone.partition.text(), zone.namespace.text());
        let name = label.as_ref().map(|label| label.text().as_str());
        let decide = |rights: &Authorizer| {
            [Level::Read, Level::Write].map(|level| rights.allows(*resource, level, &tenancy, name))
        };
        let [reads, writes] = decide(&rights);
        assert_eq!([reads, writes], decide(&reversed));
        assert!(reads || !writes);
        if *level == Level::Deny
            && *zone == rules::Zone::of(&tenancy)
            && matches!(label, Some(Label::Exact(_)))
        {
            assert!(!reads, "deny is overridden");
        }
        if let Some(name) = name {
            assert!(reads || !rights.allows_prefix(*resource, Level::Read, &tenancy, name));
            assert!(!reads || rights.allows_any(*resource, Level::Read, &tenancy));
        }
        if !defaults.allow && !home.is_default() && tenancy.partition() != home.partition() {
            assert!(!reads, "{resource:?} is granted in {tenancy:?}");
        }
    }
}
