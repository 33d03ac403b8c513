use super::*;
use serde_json::{Value as Json, json};
use types::entry::ConfigEntry;

fn parse(kind: &str, lines: &str) -> Node {
    syntax::read(&format!("Kind = {kind:?}\nName = \"web\"\n{lines}"), syntax::Format::Hcl).unwrap()
}

#[test]
fn a_typical_mistake_has_its_line_and_remedy() {
    for (kind, lines, line, expected) in [
        ("service-default", "", 1, "did you mean \"service-defaults\"?"),
        ("ServiceRouter", "", 1, "did you mean \"service-router\"?"),
        ("mesh", "", 2, "unknown key \"Name\""),
        ("service-defaults", "Protocl = \"http\"", 3, "did you mean \"Protocol\"?"),
        ("service-defaults", "Protocol = \"htpp\"", 3, "did you mean \"http\"? Valid values: tcp, http"),
        ("service-defaults", "MeshGateway = \"local\"", 3, "MeshGateway: must be an object"),
        ("service-defaults", "LocalRequestTimeoutMs = \"5s\"", 3, "without a unit"),
        ("service-defaults", "DefaultSubset = \"v1\"", 3, "kind service-resolver"),
        ("proxy-defaults", "Protocol = \"http\"", 3, "it belongs in Config"),
        ("service-resolver", "ConnectTimeout = \"5\"", 3, "such as \"5s\""),
        (
            "service-resolver",
            "Subsets \"v1\" {\nOnlyPassing = \"yes\" }",
            4,
            "Subsets[v1].OnlyPassing: must be true",
        ),
        ("service-router", "Routes = [{},\n{ Match { PathPrefix = \"/\" } }]", 4, "in Routes[1].Match.HTTP"),
        ("service-splitter", "Splits = [\n{ Weight = \"50%\" }]", 4, "must be a number"),
        ("service-intentions", "Sources = [\"api\"]", 3, "Sources[0]: must be an object"),
        ("service-intentions", "Sources {\nAction = \"permit\" }", 4, "use one of: allow, deny"),
        ("http-route", "Parents {\nsection_name = \"a\" }", 4, "did you mean \"SectionName\"?"),
    ] {
        let node = parse(kind, lines);
        let document = Document::new(&node);
        let found: Vec<_> =
            document.decoding_mistakes().into_iter().chain(document.invalid_choices()).collect();
        assert!(
            matches!(&found[..], [one] if one.line == line && one.message.contains(expected)),
            "{lines}: {found:?}"
        );
    }
}

#[test]
fn an_error_has_a_line_only_if_it_singles_one_out() {
    let node = parse(
        "service-router",
        "Routes { Match { HTTP { PathPrefix = \"/a\" } } }\nRoutes {\nMatch { HTTP {\nPathPrefix = \"b\" } } }",
    );
    let document = Document::new(&node);
    assert_eq!(document.line_of_error("Route[1] PathPrefix doesn't start with '/': \"b\""), Some(6));
    assert_eq!(document.line_of_error("PathPrefix is wrong"), None);
    assert_eq!(document.line_of_error("discovery chain \"web\" uses a protocol \"tcp\""), None);
    assert_eq!(document.line_of("Routes[1].Destination"), Some(4));
}

fn pointers(value: &Json, at: &str) -> Vec<String> {
    let members = value.as_object().into_iter().flatten().map(|(key, inner)| (format!("{at}/{key}"), inner));
    let first = value.get(0).map(|inner| (format!("{at}/0"), inner));
    members.chain(first).flat_map(|(at, inner)| [pointers(inner, &at), vec![at]].concat()).collect()
}

#[test]
fn a_mutated_entry_has_a_mistake_exactly_if_the_decoder_refuses_it() {
    for kind in EntryKind::ALL {
        let mut bytes = Vec::new();
        api::entry::encode(&mut bytes, &ConfigEntry { body: kind.sample(), ..ConfigEntry::new(*kind, "x") });
        let sample: Json = serde_json::from_slice(&bytes).unwrap();
        for at in pointers(&sample, "").iter().filter(|at| !at.starts_with("/Status")) {
            for wrong in [json!("word"), json!(-1), json!({ "Bogus": 1 }), json!([1, 2])] {
                let nest = |inner, key: &str| if key == "0" { json!([inner]) } else { json!({ key: inner }) };
                let mut entry = at[1..].rsplit('/').fold(wrong, nest);
                entry["Kind"] = kind.as_str().into();
                let node = syntax::json::read(&entry.to_string()).unwrap();
                let found = Document::new(&node).decoding_mistakes();
                let error =
                    api::entry::decode(&entry).err().map(|error| error.to_string()).unwrap_or_default();
                assert_eq!(found.is_empty(), error.is_empty(), "{entry}: {found:?}");
                let go_terms = ["interface {}", "float64", "slice", "strconv", " time: "];
                assert!(!go_terms.iter().any(|term| error.contains(term)), "{error}");
            }
        }
    }
}
