use crate::{
    Format, Import, Imported, InputFile, Level, Options, Source, convert, merge,
    testing::{entry, file, run, shown},
};
use serde_json::{Value, json};

const NODE: &str = "apiVersion: appmesh.k8s.aws/v1beta2\nkind: VirtualNode\nmetadata: {name: a}\nspec:\n  \
    listeners: [{portMapping: {port: 80, protocol: http}}]\n  serviceDiscovery: {dns: {hostname: a.default.svc.cluster.local}}\n";

fn printed(files: &[InputFile]) -> Result<String, String> {
    let mut import = convert(Source::AppMesh, files, &Options::default()).map_err(|e| e.to_string())?;
    Ok(import.render(Format::Hcl).into_iter().map(|file| file.text).collect())
}

fn import_of(entries: &[&str]) -> Import {
    let entries = entries.iter().map(|hcl| Imported { entry: entry(hcl), origins: Vec::new() }).collect();
    Import { entries, notes: Vec::new(), source: Source::Istio, service_ports: Default::default() }
}

#[test]
fn every_notation_gives_the_same_bytes() {
    let expected = printed(&[file("a", NODE)]).unwrap();
    assert!(expected.contains("Protocol = \"http\""));
    let object: Value = serde_saphyr::from_str(NODE).unwrap();
    let mut bare = object.clone();
    bare.as_object_mut().unwrap().retain(|key, _| !["kind", "apiVersion"].contains(&key.as_str()));
    for text in [
        format!("\u{feff}---\n# none\n---\n{}", NODE.replace('\n', "\r\n")),
        NODE.replace("{port: 80, protocol: http}", "{<<: &base {protocol: http}, port: 80}"),
        json!({"apiVersion": "v1", "kind": "List", "items": [object]}).to_string(),
        json!({"apiVersion": object["apiVersion"], "kind": "VirtualNodeList", "items": [bare]}).to_string(),
        format!("{object:#}{object}\n---\n[{object}]").replace("  ", "\t"),
    ] {
        assert_eq!(printed(&[file("a", &text)]).unwrap(), expected, "{text}");
    }
    let bytes = NODE.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(printed(&[InputFile { name: "a".into(), bytes }]).unwrap(), expected);
}

#[test]
fn errors_name_the_file_and_line_but_no_value() {
    let bomb: String = (1..40).map(|i| format!("a{i}: &a{i} [*a{0}, *a{0}]\n", i - 1)).collect();
    for (text, wanted) in [
        ("a: 1\nkey: \"hunter2\n".to_owned(), "f:2: "),
        ("{}\n\n{\"a\": \"hunter2\" \"b\"}".to_owned(), "f:3: "),
        ("a: hunter2\na: 2".to_owned(), "f:2: the key \"a\" occurs twice"),
        ("name: {{ .Values.name }}".to_owned(), "f:1: a key must be a string"),
        (format!("{}{}", "[".repeat(150), "]".repeat(150)), "f:1: nested deeper"),
        (format!("a0: &a0 {}\n{bomb}", "x".repeat(1 << 14)), "aliases expand to more than"),
        ("# nothing".to_owned(), "the input has no"),
        ("apiVersion: networking.istio.io/v1\nkind: Sidecar\nmetadata: {name: a}".to_owned(), "import istio"),
    ] {
        let error = printed(&[file("f", &text)]).unwrap_err();
        assert!(error.contains(wanted) && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn duplicates_are_reported_whatever_the_order_of_files() {
    let files = || [file("1", NODE), file("2", &NODE.replace("http}", "grpc}"))];
    let [first, second] = files();
    assert_eq!(printed(&files()), printed(&[second, first]));
    let import = convert(Source::AppMesh, &files(), &Options::default()).unwrap();
    assert_eq!(
        import.notes[0].to_string(),
        "lost VirtualNode/a: duplicate: the definition at 2:1 replaces that at 1:1"
    );
}

#[test]
fn unread_and_malformed_fields_are_lost() {
    let others =
        "---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\n---\nkind: VirtualNode\nspec: {}\n";
    let import = run(
        Source::AppMesh,
        &format!(
            "{}  backends: x\n  future: {{a: 1}}\n  unset:\n{others}",
            NODE.replace("80,", "80, tls: 1,")
        ),
    );
    let lost = ["spec.backends", "spec.future", "spec.listeners[0].portMapping.tls"]
        .map(|field| format!("lost VirtualNode/a {field}"));
    let rest = [
        "lost in.yaml:15",
        "differs Mesh spec.egressFilter",
        "differs VirtualNode spec.backends",
        "ignored ConfigMap",
    ];
    assert_eq!(import.lines(), [&lost[..], &rest.map(str::to_owned)].concat());
}

#[test]
fn text_stays_text_and_names_stay_in_the_directory() {
    let mut import = import_of(&[r#"Kind = "service-router"
        Name = "../x"
        Routes = [{ Destination = { RequestHeaders = { Set = { "a b" = "\u0024{x \"\n\\ %{y}", Status = "" } } } }]"#]);
    import.entries[0].origins.push("a\nKind = 1".into());
    let files = import.render(Format::Hcl);
    assert_eq!(files[0].name, "08-service-router.default.%2E%2E%2Fx.hcl");
    assert!(entry(&files[0].text) == import.entries[0].entry, "{}", files[0].text);
    assert!(import.render(Format::Crd).is_empty() && !import.is_equivalent());
}

#[test]
fn http_routes_keep_their_paths_as_resources() {
    let mut import = import_of(&[r#"Kind = "http-route"
        Name = "r"
        Parents = [{ Name = "g" }]
        Rules = [
          { Services = [{ Name = "a" }], Matches = [{ Path = { Match = "exact", Value = "/a" } }, { Path = { Match = "prefix", Value = "/a/" } }] },
          { Services = [{ Name = "b", Namespace = "other" }], Matches = [{ Path = { Match = "prefix", Value = "/b.c/" } }], Filters = { URLRewrite = { Path = "/" } } },
          { Services = [{ Name = "a" }], Matches = [{ Headers = [{ Match = "exact", Name = ":authority", Value = "x" }] }] },
        ]"#]);
    let objects: Vec<Value> = serde_saphyr::from_multiple(&import.render(Format::Crd)[0].text).unwrap();
    let of_kind = |kind: &str| &objects.iter().find(|object| object["kind"] == kind).unwrap()["spec"];
    let paths: Vec<_> = of_kind("HTTPRoute")["rules"]
        .as_array()
        .unwrap()
        .iter()
        .map(|rule| rule["matches"].clone())
        .collect();
    let path = |kind, value| json!([{"path": {"type": kind, "value": value}}]);
    assert_eq!(paths, [path("PathPrefix", "/a"), path("RegularExpression", r"/b\.c/.*")]);
    assert_eq!(
        of_kind("RoutePolicyFilter")["pathRegexRewrite"],
        json!({"pattern": r"^/b\.c/", "substitution": "/"})
    );
    assert_eq!(of_kind("ReferenceGrant")["to"][0]["name"], "b");
    assert_eq!(import.lines(), ["lost http-route/r Rules[2].Matches"]);
}

fn merged(imported: &[&str], stored: &[&str]) -> Result<merge::Plan, Vec<String>> {
    planned(imported, stored, false)
}

fn planned(imported: &[&str], stored: &[&str], overwrite: bool) -> Result<merge::Plan, Vec<String>> {
    let prepared = |hcl: &&str| {
        let mut entry = entry(hcl);
        entries::prepare(&mut entry).unwrap();
        entry.index.modify = 7;
        entry
    };
    merge::plan(&import_of(imported), stored.iter().map(prepared).collect(), overwrite)
}

#[test]
fn merging_keeps_other_fields_and_skips_equal_entries() {
    let defaults = |fields: &str| format!("Kind = \"service-defaults\"\nName = \"a\"\n{fields}");
    let stored = defaults(
        "MaxInboundConnections = 5\nUpstreamConfig { Overrides = [{ Name = \"x\", Protocol = \"grpc\" }] }",
    );
    let imported = defaults(
        "Protocol = \"http\"\nUpstreamConfig { Overrides = [{ Name = \"x\", ConnectTimeoutMs = 9 }, { Name = \"y\" }] }",
    );
    let writes = merged(&[&imported], &[&stored]).unwrap().writes;
    let overrides = json!([{"Name": "x", "Protocol": "grpc", "ConnectTimeoutMs": 9}, {"Name": "y"}]);
    assert_eq!(
        shown(&writes[0]),
        json!({"Protocol": "http", "MaxInboundConnections": 5, "UpstreamConfig": {"Overrides": overrides}})
    );
    assert_eq!((writes[0].index.modify, writes[0].name.as_str()), (7, "a"));
    assert!(merged(&[&imported], &[&imported]).unwrap().writes.is_empty());
    let errors = merged(&["Kind = \"service-router\"\nName = \"a\""], &[&stored]).err().unwrap();
    assert!(errors[0].starts_with("service-router/a: "), "{errors:?}");
}

#[test]
fn merging_takes_the_stricter_rule_for_imported_callers() {
    let intentions = |name: &str, sources: &str| {
        let source = |(name, action): (&str, &str)| match action.starts_with('/') {
            true => format!(
                "{{ Name = {name:?}, Permissions = [{{ Action = \"allow\", HTTP = {{ PathPrefix = {action:?} }} }}] }},"
            ),
            false => format!("{{ Name = {name:?}, Action = {action:?} }},"),
        };
        let sources: String =
            sources.split(' ').filter_map(|pair| pair.split_once('=')).map(source).collect();
        format!("Kind = \"service-intentions\"\nName = {name:?}\nSources = [{sources}]")
    };
    let http = "Kind = \"service-defaults\"\nName = \"db\"\nProtocol = \"http\"";
    let result = |imported, (name, stored)| {
        let plan = merged(&[&intentions("db", imported)], &[http, &intentions(name, stored)]).ok()?;
        let rule = |s: &Value| {
            format!("{}={}", s["Name"], s.get("Action").unwrap_or(&s["Permissions"][0]["HTTP"]["PathPrefix"]))
                .replace('"', "")
        };
        let written = plan.writes.iter().flat_map(|entry| {
            shown(entry)["Sources"].as_array().unwrap().iter().map(rule).collect::<Vec<_>>()
        });
        Some((
            written.collect::<Vec<_>>().join(" "),
            plan.notes.iter().any(|note| note.level == Level::Differs),
        ))
    };
    for (imported, stored, wanted, differs) in [
        ("web=allow", ("db", "api=allow"), "api=allow web=allow", false),
        ("web=allow", ("db", "web=deny"), "", true),
        ("web=allow", ("db", "web=/a"), "", true),
        ("web=/a", ("db", "web=allow"), "web=/a", true),
        ("web=allow", ("db", "*=deny"), "*=deny web=deny", true),
        ("*=deny", ("db", "api=allow"), "*=deny api=allow", true),
        ("api=deny", ("db", "api=allow"), "api=deny", true),
        ("*=allow", ("*", "evil=deny"), "*=allow evil=deny", true),
        ("web=allow", ("*", "*=deny"), "web=allow", false),
    ] {
        assert_eq!(result(imported, stored), Some((wanted.to_owned(), differs)), "{imported} on {stored:?}");
    }
    assert_eq!(result("web=/a", ("db", "web=/b")), None);
    let imported = intentions("db", "web=/a");
    let writes = planned(&[&imported], &[http, &intentions("db", "web=/b api=allow")], true).unwrap().writes;
    assert_eq!((&writes[0].body, writes[0].index.modify), (&entry(&imported).body, 7));
}
