use super::*;
use proptest::prelude::*;
use types::{
    PeerName, Tenancy,
    changes::ChangesQuery,
    command::{Command, Register},
    query::ServiceLookup,
    record::{HealthCheck, NodeService},
};

/// Registers an instance of `web` or `db` with one check on each node, and returns the index halfway.
fn register(store: &mut Store, ports: &[u16]) -> u64 {
    let mut halfway = 0;
    // The second round changes every instance, so that a change query has rows before and after.
    for (n, port) in ports.iter().enumerate().chain(ports.iter().rev().enumerate()) {
        let name = if n % 3 == 0 { "db" } else { "web" };
        let tags = Some(vec![format!("t{n}").into()]);
        let service = NodeService {
            id: name.into(),
            service: name.into(),
            port: (*port).into(),
            tags,
            ..NodeService::default()
        };
        let node = format!("n{n}");
        let check = HealthCheck {
            node: node.as_str().into(),
            check_id: "c".into(),
            notes: port.to_string().into(),
            ..HealthCheck::default()
        };
        let register = Register {
            node: node.into(),
            address: "10.0.0.1".into(),
            service: Some(Box::new(service)),
            checks: vec![check],
            ..Register::default()
        };
        let command = Command::Register(Box::new(register));
        let ctx = catalog::ApplyCtx { index: store.index() + 1, proposed_at_ms: 0 };
        store.apply(&ctx, &command, &mut catalog::ChangeSet::default());
        if halfway == 0 && n + 1 == ports.len() {
            halfway = store.row_index();
        }
    }
    halfway
}

proptest! {
    #[test]
    fn pauses_do_not_change_the_result(ports in prop::collection::vec(1..4u16, 4..20), pauses in prop::collection::vec(any::<bool>(), 1..8)) {
        let mut store = Store::new();
        let halfway = register(&mut store, &ports);
        let (tenancy, peer) = (Tenancy::default, PeerName::default);
        let health = Query::ServiceHealth { tenancy: tenancy(), peer: peer(), service: "web".into(), lookup: ServiceLookup::default(), tags: vec![], passing_only: false };
        let changes = Query::Changes(Box::new(ChangesQuery { listing: health.clone(), since: halfway, epoch: None, relist: false }));
        let checks = Query::ChecksInState { tenancy: tenancy(), peer: peer(), state: "any".into() };
        let names = Query::Services { tenancy: tenancy(), peer: peer() };
        for (query, filter) in [(health, "Service.Port == 2"), (changes, "Service.Port == 2"), (checks, r#"Notes == "2""#), (names, "ServicePort == 2")] {
            let (options, caller) = (QueryOptions { filter: Some(filter.into()), ..QueryOptions::default() }, Caller::trusted("a"));
            let whole = Evaluation::new(Source::Store(&store, &caller, 0), &query, &options).attempt(&mut || false).unwrap();
            let (mut sliced, mut pauses) = (Evaluation::new(Source::Store(&store, &caller, 0), &query, &options), pauses.iter().cycle());
            let attempts = (0..100).find_map(|_| sliced.attempt(&mut || *pauses.next().unwrap()).unwrap());
            prop_assert!(whole.is_some() && attempts == whole, "{query:?}");
        }
    }
}

#[test]
fn a_paused_filter_judges_each_row_once() {
    let mut store = Store::new();
    register(&mut store, &[1, 2, 3, 2, 1]);
    let query =
        Query::ChecksInState { tenancy: Tenancy::default(), peer: PeerName::default(), state: "any".into() };
    let (options, caller) = (
        QueryOptions { filter: Some(r#"Notes == "2""#.into()), ..QueryOptions::default() },
        Caller::trusted("a"),
    );
    let mut evaluation = Evaluation::new(Source::Store(&store, &caller, 0), &query, &options);
    let attempts: Vec<_> = (0..5).map(|_| evaluation.attempt(&mut || true).unwrap()).collect();
    let [None, None, None, None, Some(Found { result: QueryResult::Checks(rows), .. })] = &attempts[..]
    else {
        panic!("{attempts:?}")
    };
    assert_eq!(rows.iter().map(|row| row.node.as_str()).collect::<Vec<_>>(), ["n1", "n3"]);
}
