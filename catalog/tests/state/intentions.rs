//! Queries of intentions across namespaces.

use crate::{
    entries::{change, entry, make_shop, woken},
    support::*,
};
use types::{
    Str, Tenancy,
    command::{Command, CommandResponse},
    entry::*,
    query::{IntentionsAbout, Query, QueryResult},
};

#[test]
fn intentions_are_found_by_their_source_wherever_they_stand() {
    let mut w = World::default();
    let shop = Tenancy::new("", "shop");
    make_shop(&mut w);
    let from = |name: &str, namespace: &str| IntentionSource {
        name: name.into(),
        namespace: namespace.into(),
        action: "allow".into(),
        ..Default::default()
    };
    let sources = vec![from("web", "shop"), from("web", ""), from("*", "*")];
    let body = ServiceIntentions { sources, jwt: None, ..Default::default() };
    change(&mut w, &Tenancy::default(), entry("db", EntryBody::ServiceIntentions(Box::new(body))));
    let body = ServiceIntentions { sources: vec![from("web", "")], jwt: None, ..Default::default() };
    change(&mut w, &shop, entry("cart", EntryBody::ServiceIntentions(Box::new(body))));
    let about = IntentionsAbout::Source;
    let query = Query::Intentions { tenancy: shop, about, names: vec!["web".into()] };
    let QueryResult::ConfigEntries(found) = w.read(&query).0 else { panic!("no entries") };
    let found: Vec<_> = found
        .iter()
        .map(|e| match &e.body {
            EntryBody::ServiceIntentions(b) => (e.name.as_str(), b.sources.len()),
            _ => panic!("{e:?}"),
        })
        .collect();
    assert_eq!(found, [("db", 2), ("cart", 1)]);
    assert_eq!(w.store.format(), 2, "the first release could not read these");
}

#[test]
fn intentions_for_all_namespaces_reach_each_namespace_of_their_partition() {
    let (mut w, shop, all) = (World::default(), Tenancy::new("", "shop"), Tenancy::new("", "*"));
    make_shop(&mut w);
    let deny = |name: &str, precedence| {
        let (any, action) = (Str::new("*"), "deny".into());
        let source =
            IntentionSource { name: any.clone(), namespace: any, action, precedence, ..Default::default() };
        let body = ServiceIntentions { sources: vec![source], ..Default::default() };
        entry(name, EntryBody::ServiceIntentions(Box::new(body)))
    };
    // These entries must be rejected when applied. Earlier releases rejected the first one, and replaying their logs must give the same
    // result.
    for (owner, entry) in
        [(&all, deny("*", 4)), (&all, deny("db", 1)), (&Tenancy::new("far", "*"), deny("*", 1))]
    {
        assert!(matches!(change(&mut w, owner, entry), CommandResponse::Refused(_)), "{owner:?}");
    }
    let count = |result| if let QueryResult::ConfigEntries(found) = result { found.len() } else { panic!() };
    for about in [
        IntentionsAbout::Any,
        IntentionsAbout::Destination,
        IntentionsAbout::Decision,
        IntentionsAbout::Source,
    ] {
        let query = |tenancy: &Tenancy| Query::Intentions {
            tenancy: tenancy.clone(),
            about,
            names: vec!["db".into(), "web".into()],
        };
        assert_eq!(count(woken(&mut w, &query(&shop), |w| drop(change(w, &all, deny("*", 1))))), 1);
        assert_eq!(count(w.read(&query(&all)).0), 1);
        assert_eq!(count(w.read(&query(&Tenancy::new("far", "shop"))).0), 0);
        assert_eq!(w.store.format(), 4);
        let (tenancy, kind) = (all.clone(), EntryKind::ServiceIntentions);
        let delete = Command::ConfigEntryDelete { tenancy, kind, name: "*".into(), cas: None }.renewed();
        assert_eq!(count(woken(&mut w, &query(&shop), |w| drop(w.apply(delete)))), 0);
        assert!(w.store.format() < 4, "deleting it opens the rollback again");
    }
    assert_eq!(w.store.namespaces_of("default"), [Tenancy::default(), shop]);
}
