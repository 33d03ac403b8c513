use super::*;
use crate::{object::Scope, shape};
use serde_json::json;

/// One object group in a source and a destination, with the copy record.
struct World {
    group: Group,
    source: Listing,
    dest: Listing,
    record: Record,
    options: Options,
}

impl World {
    fn new(group: Group, source: Vec<(Id, Object)>, dest: Vec<(Id, Object)>) -> Self {
        Self {
            group,
            source: listing(source),
            dest: listing(dest),
            record: Record::default(),
            options: Options::default(),
        }
    }

    /// Plans one round of writes, and applies the plan's changes to the record of copied objects.
    fn plan(&mut self) -> Plan {
        let Self { group, source, dest, record, options } = self;
        let plan = Planner {
            group: *group,
            source,
            dest,
            record,
            options,
            accessor: "in-use",
            written: &BTreeSet::new(),
        }
        .plan();
        self.record.update(plan.record.clone()).unwrap();
        plan
    }

    /// Copies until nothing is left to do, and returns the steps and the remaining notes.
    fn copy(&mut self) -> Vec<String> {
        let mut lines = Vec::new();
        loop {
            let plan = self.plan();
            if plan.steps.is_empty() {
                lines.extend(plan.notes.iter().map(|(level, id, _)| format!("{level:?} {id}")));
                return lines;
            }
            for step in &plan.steps {
                simulate(step, &self.source, &mut self.dest);
                self.record.update(vec![recorded(step, &self.source)]).unwrap();
                lines.push(format!("{:?} {}", step.action, step.id));
            }
        }
    }
}

fn listing(objects: Vec<(Id, Object)>) -> Listing {
    let mut listing = Listing::default();
    objects.into_iter().for_each(|object| listing.add(object));
    listing
}

fn locked_key(name: &str, value: &str, session: &str) -> (Id, Object) {
    let row = json!({"Key": name, "Flags": 0, "Value": value, "Session": session, "ModifyIndex": 1});
    shape::key(&Scope::default(), serde_json::from_value(row).unwrap())
}

fn key(name: &str, value: &str) -> (Id, Object) {
    locked_key(name, value, "")
}

fn acl(kind: Kind, row: Value) -> (Id, Object) {
    shape::object(kind, &Scope::default(), row).unwrap()
}

fn policy(name: &str, rules: &str) -> (Id, Object) {
    acl(Kind::Policy, json!({"Name": name, "Rules": rules}))
}

fn token(accessor: &str, policies: &[&str]) -> (Id, Object) {
    let links: Value = policies.iter().map(|name| json!({"Name": name})).collect();
    acl(
        Kind::Token,
        json!({"AccessorID": accessor, "SecretID": format!("secret-{accessor}"), "Policies": links}),
    )
}

#[test]
fn only_unchanged_copies_are_updated_and_deleted() {
    let names = ["changed", "dropped", "edited", "gone", "kept", "same", "theirs"];
    let dest = vec![key("own", "1"), key("same", "1"), key("theirs", "x")];
    let mut world = World::new(Group::Kv, names.map(|name| key(name, "1")).into(), dest);
    assert_eq!(world.copy().len(), 6);
    assert!(world.plan().record.is_empty());

    world.source =
        listing(vec![key("changed", "2"), key("dropped", "1"), key("edited", "2"), key("theirs", "1")]);
    world.dest.add(key("edited", "x"));
    world.dest.add(key("kept", "x"));
    world.dest.objects.remove(&key("dropped", "").0);
    let conflicts = ["dropped", "edited", "kept", "same", "theirs"].map(|name| format!("Conflict kv {name}"));
    assert_eq!(
        world.copy(),
        [&["Update kv changed".into(), "Delete kv gone".into()], &conflicts[..]].concat()
    );

    world.options.overwrite = true;
    assert_eq!(world.copy().len(), 5);
    let left: Vec<_> = world.dest.objects.keys().map(|id| id.name.as_str()).collect();
    assert_eq!(left, ["changed", "dropped", "edited", "own", "theirs"]);
}

#[test]
fn a_filtered_listing_deletes_and_forgets_nothing() {
    let mut world = World::new(Group::Kv, vec![key("a", "1")], Vec::new());
    world.copy();
    (world.source, world.options.overwrite) =
        (Listing { filtered: true, ..listing(vec![key("b", "1")]) }, true);
    assert_eq!(world.copy(), ["Create kv b"]);
    world.source.filtered = false;
    assert_eq!(world.copy(), ["Delete kv a"]);
}

#[test]
fn locked_keys_are_left_alone_on_either_side() {
    let mut world = World::new(Group::Kv, vec![key("a", "1"), key("b", "1")], Vec::new());
    world.copy();
    world.source = listing(vec![locked_key("a", "2", "s"), key("b", "2"), key("praetor-migrate/x", "1")]);
    world.dest.add(locked_key("b", "1", "s"));
    world.options.overwrite = true;
    assert_eq!(world.copy(), ["Skip kv a", "Conflict kv b"]);
}

#[test]
fn a_write_that_was_not_recorded_as_done_is_still_ours() {
    let mut world = World::new(Group::Access, vec![token("t", &[])], Vec::new());
    let plan = world.plan();
    simulate(&plan.steps[0], &world.source, &mut world.dest);
    world.source = Listing::default();
    assert_eq!(world.copy(), ["Delete token t"]);
}

#[test]
fn nothing_is_linked_to_a_different_policy_of_the_same_name() {
    let rule = |name| json!({"AuthMethod": "m", "BindType": "role", "BindName": name});
    let source = vec![
        policy("web", "read"),
        acl(Kind::Role, json!({"Name": "team-a", "Policies": [{"Name": "web"}]})),
        acl(Kind::AuthMethod, json!({"Name": "m"})),
        acl(Kind::BindingRule, rule("team-${value.x}")),
        token("direct", &["Web"]),
        acl(Kind::Token, json!({"AccessorID": "indirect", "SecretID": "s", "Roles": [{"Name": "team-a"}]})),
    ];
    let mut world =
        World::new(Group::Access, source.clone(), vec![policy("WEB", "write"), source[1].clone()]);
    let blocked = format!("Error {}", source[3].0);
    let expected = [
        "Create auth-method m",
        "Conflict policy web",
        &blocked,
        "Error token direct",
        "Error token indirect",
    ];
    assert_eq!(world.copy(), expected);
    world.options.overwrite = true;
    assert_eq!(world.copy()[0], "Update policy web");
    assert_eq!(world.dest.objects.len(), source.len());
}

#[test]
fn a_renamed_policy_is_deleted_after_its_tokens_moved_and_revocation_comes_first() {
    let source = vec![policy("old", "deny"), token("a", &["old"]), token("b", &[])];
    let mut world = World::new(Group::Access, source, vec![token("own", &[])]);
    world.copy();
    world.dest.add(token("b", &["edited"]));
    world.source = listing(vec![policy("new", "deny"), token("a", &["new"])]);
    assert_eq!(world.copy(), ["Delete token b", "Create policy new", "Update token a", "Delete policy old"]);

    world.dest.add(token("own", &["new"]));
    world.source = Listing::default();
    assert_eq!(world.copy(), ["Delete token a", "Conflict policy new"]);
}

#[test]
fn a_token_with_a_new_secret_is_replaced_and_a_shared_secret_is_not_copied() {
    let with = |accessor, secret| acl(Kind::Token, json!({"AccessorID": accessor, "SecretID": secret}));
    let mut world =
        World::new(Group::Access, vec![with("a", "1"), with("b", "root")], vec![with("c", "root")]);
    world.copy();
    world.source.add(with("a", "2"));
    assert_eq!(world.copy(), ["Delete token a", "Create token a", "Skip token b"]);
}

#[test]
fn the_way_back_knows_what_was_deleted_on_either_side() {
    let mut there = World::new(Group::Access, vec![token("a", &[]), token("b", &[])], Vec::new());
    there.copy();
    let mut back = World::new(Group::Access, vec![token("b", &[])], vec![token("a", &[]), token("own", &[])]);
    back.record.opposite = there.record.entries;
    assert_eq!(back.copy(), ["Conflict token a", "Conflict token b"]);
    back.options.overwrite = true;
    assert_eq!(back.copy(), ["Delete token a", "Create token b"]);
}

#[test]
fn pruning_spares_the_token_in_use_and_what_belongs_to_the_cluster() {
    let login = acl(Kind::Token, json!({"AccessorID": "l", "AuthMethod": "m"}));
    let dest =
        vec![policy("admin", ""), policy("p", ""), token("in-use", &["admin"]), token("t", &["p"]), login];
    let mut world = World::new(Group::Access, Vec::new(), dest);
    (world.options.prune, world.source.filtered) = (true, true);
    assert!(world.copy().is_empty());
    world.source.filtered = false;
    assert_eq!(world.copy(), ["Delete token t", "Delete policy p", "Conflict policy admin"]);
}

#[test]
fn a_node_with_an_agent_is_never_written() {
    let scope = Scope::default();
    let node = json!({"Node": "db", "Address": "a", "Services": [{"ID": "s", "Service": "s"}]});
    let mut source = shape::external_node(&scope, &node, &Value::Null);
    source.push(shape::agent_node(&scope, "host"));
    let mut world = World::new(Group::Catalog, source, vec![shape::agent_node(&scope, "DB")]);
    world.options.overwrite = true;
    assert_eq!(world.copy(), ["Conflict node db", "Error service db/s"]);
}
