use super::*;
use crate::consul::Links;
use serde_json::json;

fn component(name: &str, duty: Duty) -> Component {
    Component { name: name.to_owned(), duty, token: None }
}

fn plan() -> Acls {
    Acls {
        full_name: "consul".to_owned(),
        datacenter: "dc2".to_owned(),
        kubernetes_host: "https://local".to_owned(),
        pod_selector: Some("serviceaccount.name!=default".to_owned()),
        components: vec![
            component("connect-injector", Duty::Controller),
            Component { token: Some(SecretKey::default()), ..component("server", Duty::Server) },
            component("mesh-gateway", Duty::MeshGateway { service: "mesh-gateway".to_owned() }),
        ],
        ..Acls::default()
    }
}

fn methods(plan: &Acls) -> Vec<AuthMethod> {
    plan.auth_methods("mesh", &Reviewer { ca_cert: "ca".to_owned(), jwt: "jwt".to_owned() })
}

fn bound(method: &AuthMethod) -> Vec<&str> {
    method.rules.iter().map(|rule| rule.bind_name.as_str()).collect()
}

#[test]
fn components_log_in_only_from_the_release_namespace_and_the_controller_is_last() {
    let all = methods(&plan());
    assert_eq!(bound(&all[0]), ["${serviceaccount.name}"]);
    assert_eq!(bound(&all[1]), ["consul-mesh-gateway-acl-role", "consul-connect-injector-acl-role"]);
    assert_eq!(
        json!(all[1].rules[1])["Selector"],
        r#"serviceaccount.namespace=="mesh" and serviceaccount.name=="consul-connect-injector""#
    );
}

#[test]
fn the_pod_method_follows_the_namespace_mapping() {
    let single = methods(&Acls { namespaces: NamespaceMapping::Single("k8s".to_owned()), ..plan() });
    assert_eq!((single[0].namespace.as_str(), single[1].namespace.as_str()), ("k8s", "default"));

    let mirror =
        methods(&Acls { namespaces: NamespaceMapping::Mirror { prefix: "k-".to_owned() }, ..plan() });
    assert_eq!(mirror[0].namespace, "default");
    assert_eq!(json!(mirror[0].body)["Config"]["MapNamespaces"], true);
    assert_eq!(json!(mirror[0].body)["Config"]["ConsulNamespacePrefix"], "k-");
    assert_eq!(json!(mirror[1].body)["Config"]["MapNamespaces"], Value::Null);
}

#[test]
fn the_controller_of_a_secondary_logs_in_at_the_primary() {
    let primary = Primary { datacenter: "dc1".to_owned(), kubernetes_host: "https://public".to_owned() };
    let all = methods(&Acls { primary: Some(primary), ..plan() });
    assert_eq!(bound(&all[1]), ["consul-mesh-gateway-acl-role-dc2"]);
    let global = &all[2];
    assert_eq!(global.name, "consul-k8s-component-auth-method-dc2");
    assert_eq!(global.datacenter.as_deref(), Some("dc1"));
    assert_eq!(json!(global.body)["TokenLocality"], "global");
    assert_eq!(json!(global.body)["Config"]["Host"], "https://public");
    assert_eq!(bound(global), ["consul-connect-injector-acl-role-dc2"]);
}

#[test]
fn a_terminating_gateway_writes_only_its_own_service() {
    let rules = plan().rules(&component("egress", Duty::TerminatingGateway { namespace: "edge".to_owned() }));
    assert_eq!(
        rules,
        "namespace \"edge\" {\n  service \"egress\" { policy = \"write\" }\n}\nnode_prefix \"\" { policy = \"read\" }\n"
    );
}

#[test]
fn catalog_sync_writes_only_when_it_registers() {
    let plan = Acls { namespaces_enabled: true, ..plan() };
    let rules =
        |to_consul| plan.rules(&component("sync", Duty::SyncCatalog { node: "a\"b".to_owned(), to_consul }));
    assert!(!rules(false).contains("write"));
    assert!(rules(true).contains(r#"node "a\"b" { policy = "write" }"#));
    assert!(!rules(true).contains("acl") && !rules(true).contains("operator"));
}

#[test]
fn linking_keeps_other_policies() {
    let mut links = Links::deserialize(json!([{ "ID": "1", "Name": "theirs" }])).unwrap();
    assert!(links.add_name("ours"));
    assert!(!links.add_name("ours"));
    assert_eq!(json!(links), json!([{ "ID": "1", "Name": "theirs" }, { "Name": "ours" }]));
}

#[test]
fn only_managed_rules_are_deleted() {
    let rule = |id, description, name| json!({ "ID": id, "Description": description, "BindName": name });
    let existing = [rule("1", MANAGED, "kept"), rule("2", MANAGED, "removed"), rule("3", "mine", "users")];
    let wanted = [json!({ "BindName": "kept", "Selector": "" }), json!({ "BindName": "new" })];
    let existing = existing.map(|rule| BindingRule::deserialize(rule).unwrap());
    let wanted = wanted.map(|rule| BindingRule::deserialize(rule).unwrap());
    assert_eq!(rule_changes(&wanted, &existing), (vec![&wanted[1]], vec!["2"]));
}

#[test]
fn of_equal_rules_the_lowest_id_stays() {
    let rule = |id| BindingRule::deserialize(json!({ "ID": id, "Description": MANAGED })).unwrap();
    assert_eq!(rule_changes(&[rule("")], &[rule("2"), rule("1"), rule("3")]), (vec![], vec!["2", "3"]));
}

#[test]
fn another_install_or_revision_has_another_mark() {
    let mark = |plan: &Acls, jwt: &str, token: &str| {
        let reviewer = Reviewer { ca_cert: "ca".to_owned(), jwt: jwt.to_owned() };
        plan.mark(&plan.auth_methods("mesh", &reviewer), &[types::SecretToken::new(token)])
    };
    let own = mark(&plan(), "jwt", "token");
    assert_eq!(own, mark(&plan(), "jwt", "token"));
    assert_eq!(methods(&plan())[0].marked(&own)["Description"], own);
    for other in [
        mark(&plan(), "new", "token"),
        mark(&plan(), "jwt", "new"),
        mark(&Acls { peering: true, ..plan() }, "jwt", "token"),
        mark(&Acls { anonymous_read: true, ..plan() }, "jwt", "token"),
        mark(&Acls { pod_selector: Some(String::new()), ..plan() }, "jwt", "token"),
    ] {
        assert_ne!(own, other);
    }
}

#[test]
fn a_repair_yields_to_the_job_and_writes_twice() {
    // A check finds the marks (+) or not (-), and a write succeeds (w) or fails (f).
    let follow = |checks: &str, failures: usize| {
        let (mut state, mut done) = (Repair::default(), String::new());
        for check in checks.chars() {
            state = state.checked(check == '+');
            done.push(check);
            if state.writes() && done.matches('f').count() < failures {
                done.push('f');
            } else if state.writes() {
                done.push('w');
                state = state.written();
            }
        }
        done
    };
    assert_eq!(follow("+-+-+", 0), "+-+-+");
    assert_eq!(follow("--++", 0), "--w+w+");
    assert_eq!(follow("---++", 0), "--w-w+w+");
    assert_eq!(follow("---++", 1), "--f-w+w+");
    assert_eq!(follow("--+++", 2), "--f+f+w+");
}
