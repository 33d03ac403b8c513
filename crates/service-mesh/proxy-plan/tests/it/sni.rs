//! Aliases of server names.

use proxy_plan::sni::{alias, resolve};

#[test]
fn an_alias_has_valid_labels_and_resolves_to_its_name() {
    for service in
        (64..200).map(|length| "ab-".repeat(70)[..length].to_owned()).chain(["-".into(), "a-".into()])
    {
        let name = format!("v1.{service}.default.consul");
        let sni = alias(&name).unwrap();
        assert!(sni.split('.').all(|label| label.len() < 64 && label.trim_matches('-') == label), "{sni}");
        assert_eq!(resolve(sni), name);
    }
    assert_eq!(alias("a-.consul").unwrap(), "_ea-_.consul", "proxies of other releases must agree");
}

#[test]
fn a_valid_name_has_no_other_spelling() {
    for name in ["", "api.consul", "_eapi_.consul", "_ca_._e-_.consul", "_cé_", &"a".repeat(63)] {
        assert_eq!((alias(name), resolve(name.into())), (None, name.into()));
    }
}
