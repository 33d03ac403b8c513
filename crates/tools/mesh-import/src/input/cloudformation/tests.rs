use crate::{
    Format, Import, InputError, Level, Options, Source,
    budget::{Budget, Cost},
    conversion::convert_within,
    convert,
    testing::file,
};
use serde_json::{Value as Json, json};
use std::rc::Rc;

/// A gateway in front of a router that sends `/admin` to a different target than other paths.
const SHOP: &str = r#"
Parameters:
  Domain: {Type: String, Default: shop.example}
  Open: {Type: String}
Conditions:
  IsOpen: !Equals [!Ref Open, "yes"]
Resources:
  Mesh:
    Type: AWS::AppMesh::Mesh
    Properties: {MeshName: shop, Spec: {EgressFilter: {Type: ALLOW_ALL}}}
  Registry:
    Type: AWS::ServiceDiscovery::Service
    Properties: {Name: till}
  Till:
    Type: AWS::AppMesh::VirtualNode
    Properties:
      MeshName: !GetAtt Mesh.MeshName
      VirtualNodeName: till
      Tags: [{Key: team, Value: !ImportValue Team}]
      Spec:
        Listeners: [{PortMapping: {Port: 80, Protocol: http}}]
        ServiceDiscovery: {AWSCloudMap: {NamespaceName: !Ref Domain, ServiceName: !GetAtt Registry.Name}}
  Sorry:
    Type: AWS::AppMesh::VirtualNode
    Properties:
      MeshName: shop
      VirtualNodeName: sorry
      Spec:
        Listeners: [{PortMapping: {Port: 81, Protocol: http}}]
        ServiceDiscovery: {DNS: {Hostname: !Sub "sorry.${Domain}"}}
        Backends: [{VirtualService: {VirtualServiceName: front.shop.example}}]
  Router:
    Type: AWS::AppMesh::VirtualRouter
    Properties: {MeshName: shop, Spec: {Listeners: [{PortMapping: {Port: 80, Protocol: http}}]}}
  Admin:
    Type: AWS::AppMesh::Route
    Properties:
      MeshName: shop
      VirtualRouterName: !GetAtt [Router, VirtualRouterName]
      RouteName: admin
      Spec:
        Priority: 1
        HttpRoute: {Match: {Prefix: /admin}, Action: {WeightedTargets: [{VirtualNode: sorry, Weight: 7}]}}
  Rest:
    Type: AWS::AppMesh::Route
    Properties:
      MeshName: shop
      VirtualRouterName: !Sub ${Router.VirtualRouterName}
      RouteName: rest
      Spec:
        HttpRoute:
          Match: {Prefix: /}
          Action: {WeightedTargets: [{VirtualNode: !GetAtt Till.VirtualNodeName, Weight: 1}]}
          Timeout: {PerRequest: {Unit: s, Value: 9}}
  Front:
    Type: AWS::AppMesh::VirtualService
    Properties:
      MeshName: shop
      VirtualServiceName: !Join [., [front, !Ref Domain]]
      Spec: {Provider: {VirtualRouter: {VirtualRouterName: !GetAtt Router.VirtualRouterName}}}
  Edge:
    Type: AWS::AppMesh::VirtualGateway
    Properties:
      MeshName: shop
      VirtualGatewayName: edge
      Spec: {Listeners: [{PortMapping: {Port: 8080, Protocol: http}}]}
  All:
    Type: AWS::AppMesh::GatewayRoute
    Properties:
      MeshName: shop
      VirtualGatewayName: edge
      GatewayRouteName: all
      Spec:
        HttpRoute: {Match: {Prefix: /}, Action: {Target: {VirtualService: {VirtualServiceName: !GetAtt Front.VirtualServiceName}}}}
"#;

fn import_all(files: &[(&str, &str)], given: &[(&str, &str)]) -> Result<Import, InputError> {
    let parameters = given.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let files: Vec<_> = files.iter().map(|(name, text)| file(name, text)).collect();
    convert(Source::AppMesh, &files, &Options { parameters, ..Options::default() })
}

fn import(text: &str) -> Import {
    import_all(&[("t", text)], &[]).unwrap()
}

/// Imports `SHOP` with `from` replaced by `to`.
#[track_caller]
fn changed(from: &str, to: &str) -> Import {
    assert_eq!(SHOP.matches(from).count(), 1, "{from}");
    import(&SHOP.replace(from, to))
}

fn printed(mut import: Import) -> String {
    import.render(Format::Hcl).into_iter().map(|file| file.text).collect()
}

fn losses(import: &Import) -> String {
    import.notes.iter().filter(|note| note.level == Level::Lost).map(|note| format!("{note}\n")).collect()
}

/// The allowed calls, as `CALLER>CALLEE`.
fn calls(import: &Import) -> Vec<String> {
    let of = |callee: &str| {
        let sources =
            import.json("service-intentions", callee)["Sources"].as_array().cloned().unwrap_or_default();
        let allowed = sources.iter().filter(|source| source["Action"] == "allow");
        allowed.map(|source| format!("{}>{callee}", source["Name"].as_str().unwrap())).collect::<Vec<_>>()
    };
    ["sorry", "till"].into_iter().flat_map(of).collect()
}

const DECLARATIONS: &str = r#"
Parameters:
  Word: {Type: String, Default: w}
  Unset: {Type: String}
  Words: {Type: CommaDelimitedList, Default: "a, b"}
  Stored: {Type: "AWS::SSM::Parameter::Value<String>", Default: key}
  Mode: {Type: String, Default: "on", AllowedValues: ["on", "off"]}
Mappings: {Names: {w: {short: m}}}
Conditions:
  Sure: !Equals [!Ref Word, w]
  Never: !Not [!Condition Sure]
  Maybe: !Equals [!Ref Unset, x]
  Either: !Or [!Condition Maybe, {Condition: Sure}]
  Both: !And [!Condition Maybe, !Condition Never]
  Open: !And [!Condition Sure, !Condition Maybe]
  Spelled: !Equals [True, "true"]
  Loop: !Or [!Condition Loop, !Condition Loop]
Outputs:
  One: {Value: !Ref Word, Export: {Name: !Sub "${Word}:one"}}
  Two: {Value: a, Export: {Name: twice}}
  Three: {Value: b, Export: {Name: twice}}
  Four: {Value: !ImportValue loop, Export: {Name: loop}}
Resources:
  Balancer: {Type: "AWS::ElasticLoadBalancingV2::LoadBalancer"}
  Gone: {Type: "AWS::AppMesh::Mesh", Condition: Never, Properties: {MeshName: gone}}
  Probe:
    Type: AWS::AppMesh::VirtualNode
    Properties: {MeshName: m, VirtualNodeName: probe, Spec: {Logging: {AccessLog: {File: {Path: PATH}}}}}
"#;

/// Evaluates a template expression. `Err` holds the report of why its value was lost.
fn value(expression: &str, given: &[(&str, &str)]) -> Result<String, String> {
    let import = import_all(&[("dir/t", &DECLARATIONS.replace("PATH", expression))], given).unwrap();
    let path = import.json("proxy-defaults", "global")["AccessLogs"]["Path"].clone();
    path.as_str().map(str::to_owned).ok_or_else(|| losses(&import))
}

#[test]
fn resources_become_the_entries_of_the_same_documents() {
    let import = import(SHOP);
    assert_eq!(losses(&import), "");
    assert!(import.is_equivalent(), "{:#?}", import.notes);
    assert_eq!(calls(&import), ["edge>sorry", "sorry>sorry", "edge>till", "sorry>till"]);
    let routes = &import.json("service-router", "front")["Routes"];
    assert_eq!(
        (&routes[0]["Match"], &routes[0]["Destination"]["Service"]),
        (&json!({"HTTP": {"PathPrefix": "/admin"}}), &json!("sorry"))
    );
    assert_eq!(routes[1]["Destination"]["RequestTimeout"], "9s");
    assert!(
        import
            .notes
            .iter()
            .any(|note| note.level == Level::Todo && note.text.contains("the defaults of Domain,"))
    );
}

#[test]
fn every_notation_gives_the_same_bytes() {
    let expected = printed(import(SHOP));
    let mut long =
        SHOP.replace("!Sub ${Router.VirtualRouterName}", "{'Fn::Sub': '${Router.VirtualRouterName}'}");
    for (short, form) in [
        ("!Equals [!Ref Open, \"yes\"]", "{'Fn::Equals': [{Ref: Open}, 'yes']}"),
        ("!Join [., [front, !Ref Domain]]", "{'Fn::Join': [., [front, {Ref: Domain}]]}"),
        ("!Sub \"sorry.${Domain}\"", "{'Fn::Sub': 'sorry.${Domain}'}"),
        ("!Ref Domain", "{Ref: Domain}"),
        ("!ImportValue Team", "{'Fn::ImportValue': Team}"),
        ("!GetAtt [Router, VirtualRouterName]", "{'Fn::GetAtt': [Router, VirtualRouterName]}"),
    ] {
        long = long.replace(short, form);
    }
    for name in [
        "Mesh.MeshName",
        "Registry.Name",
        "Till.VirtualNodeName",
        "Router.VirtualRouterName",
        "Front.VirtualServiceName",
    ] {
        long = long
            .replace(&format!("!GetAtt {name}"), &format!("{{'Fn::GetAtt': [{}]}}", name.replace('.', ", ")));
    }
    let json: Json = serde_saphyr::from_str(&long).unwrap();
    let windows = |text: &str| format!("\u{feff}{}", text.replace('\n', "\r\n"));
    for text in [
        windows(SHOP),
        json.to_string(),
        windows(&format!("{json:#}")),
        json!({"TemplateBody": json, "StagesAvailable": ["Original"]}).to_string(),
        json!({"TemplateBody": SHOP}).to_string(),
        format!("Transform: [AWS::Serverless-2016-10-31]{SHOP}"),
    ] {
        assert_eq!(printed(import(&text)), expected, "{text}");
    }
}

#[test]
fn functions_are_evaluated() {
    for (expression, expected) in [
        ("!Sub ['${Word}-${Own}-${!Word}-${Probe.MeshName}', {Own: !Ref Word}]", "w-w-${Word}-m"),
        ("!Sub ['${Word}', {Word: own}]", "own"),
        ("!Join ['+', !Ref Words]", "a+b"),
        ("!Join ['', [a, !Ref 'AWS::NoValue', b]]", "ab"),
        ("!Select [1, !Split ['/', a/b/c]]", "b"),
        ("!Select [2, [!Ref Unset, !Ref 'AWS::NoValue', c]]", "c"),
        ("!FindInMap [Names, !Ref Word, short]", "m"),
        ("!FindInMap [Names, x, short, {DefaultValue: d}]", "d"),
        ("!If [Sure, a, !Ref Unset]", "a"),
        ("!If [Either, a, b]", "a"),
        ("!If [Both, a, b]", "b"),
        ("!ImportValue 'w:one'", "w"),
    ] {
        assert_eq!(value(expression, &[]).as_deref(), Ok(expected), "{expression}");
    }
}

#[test]
fn unknown_values_are_lost_with_the_reason() {
    for (expression, reason) in [
        ("!Ref Unset", "Unset has no value"),
        ("!Ref Stored", "Stored has no value"),
        ("!Ref Nothing", "Nothing is not defined"),
        ("!Sub '${AWS::StackName}'", "AWS::StackName has no value"),
        ("!Sub '${Word'", "without an end"),
        ("!GetAtt Balancer.DNSName", "Balancer.DNSName has no value"),
        ("!GetAtt Gone.MeshName", "the condition of Gone is false"),
        ("!If [Open, a, b]", "Unset has no value"),
        ("!If [Spelled, a, b]", "two spellings"),
        ("!If [Loop, a, b]", "depends on itself"),
        ("!If [Sure, a]", "wrong arguments"),
        ("!ImportValue twice", "twice has no value"),
        ("!ImportValue loop", "depends on itself"),
        ("!Join ['', ['{{reso', 'lve:ssm:x}}']]", "dynamic reference"),
        ("!Select [2, !Ref Words]", "wrong arguments"),
        ("!Rain::Include x", "Fn::Rain::Include is not evaluated"),
        ("{'Fn::Transform': {}, a: b}", "other keys"),
    ] {
        let report = value(expression, &[]).unwrap_err();
        assert!(
            report.starts_with("lost VirtualNode/probe spec.logging.accessLog.file.path: ")
                && report.contains(reason),
            "{expression}: {report}"
        );
    }
}

#[test]
fn given_values_come_first() {
    let account = [("AWS::Partition", "aws"), ("AWS::Region", "r"), ("AWS::AccountId", "1")];
    for (expression, given, expected) in [
        ("!Ref Word", &[("Word", "a")][..], "a"),
        ("!Ref Word", &[("t:Word", "b"), ("Word", "a")], "b"),
        ("!Ref Word", &[("dir/t:Word", "c"), ("t:Word", "b")], "c"),
        ("!GetAtt Balancer.DNSName", &[("Balancer.DNSName", "lb")], "lb"),
        ("!ImportValue 'w:one'", &[("w:one", "x")], "x"),
        ("!Ref Probe", &account, "arn:aws:appmesh:r:1:mesh/m/virtualNode/probe"),
    ] {
        assert_eq!(value(expression, given).as_deref(), Ok(expected), "{expression}");
    }
    assert!(value("!Ref Mode", &[("Mode", "On")]).unwrap_err().contains("AllowedValues"));
    assert!(
        matches!(import_all(&[("t", SHOP)], &[("open", "yes")]), Err(InputError::UnusedParameter(name)) if name == "open")
    );
}

#[test]
fn exports_are_evaluated_in_their_own_template() {
    let base = "{Parameters: {Domain: {Default: till}}, Resources: {}, Outputs: {Name: {Value: !Ref Domain, Export: {Name: name}}}}";
    let shop = SHOP.replace("!GetAtt Registry.Name", "!ImportValue name");
    assert_eq!(printed(import_all(&[("t", &shop), ("u", base)], &[]).unwrap()), printed(import(SHOP)));
}

#[test]
fn a_route_that_is_left_out_does_not_pass_its_requests_on() {
    let admin = "  Admin:\n";
    let looped = "  Fn::ForEach::More: [Id, [a], {'R${Id}': {Type: 'AWS::AppMesh::Route'}}]\n  Admin:\n";
    for (from, to) in [
        ("Prefix: /admin", "Prefix: !Ref Open"),
        ("Priority: 1", "Priority: !Ref Open"),
        ("!GetAtt [Router, VirtualRouterName]", "!Ref Open"),
        (admin, "  Admin:\n    Condition: IsOpen\n"),
        (admin, looped),
        (admin, "  Fn::Transform: {Name: Rewrite}\n  Admin:\n"),
        ("Parameters:", "Transform: Rewrite\nParameters:"),
    ] {
        let import = changed(from, to);
        assert!(calls(&import).is_empty() && !import.is_equivalent(), "{to}: {:?}", calls(&import));
        assert_eq!(import.json("service-router", "front")["Routes"], Json::Null, "{to}");
    }
    let other = "  Other: {Type: 'AWS::AppMesh::GatewayRoute', Properties: {MeshName: shop, VirtualGatewayName: edge, Spec: !Ref Open}}\n  Admin:\n";
    let import = changed(admin, other);
    assert_eq!(import.json("http-route", "all"), Json::Null);
    assert_eq!(calls(&import), ["sorry>sorry", "sorry>till"]);
}

#[test]
fn an_unknown_destination_gets_no_traffic() {
    for (from, to, expected) in [
        ("Weight: 7", "Weight: !Ref Open", ["edge>till", "sorry>till"]),
        ("sorry.${Domain}", "${Open}", ["edge>till", ""]),
        (
            "VirtualServiceName: front.shop.example",
            "VirtualServiceName: !Ref Open",
            ["edge>sorry", "edge>till"],
        ),
        ("!GetAtt Front.VirtualServiceName", "!Ref Open", ["sorry>sorry", "sorry>till"]),
    ] {
        let import = changed(from, to);
        assert_eq!(calls(&import).join(" "), expected.join(" ").trim(), "{to}");
        assert!(losses(&import).contains("Open has no value"), "{to}");
    }
    let routes = &changed("Weight: 7", "Weight: !Ref Open").json("service-router", "front")["Routes"];
    assert_eq!(routes[0]["Destination"]["DirectResponse"]["Status"], 503, "{routes}");
}

#[test]
fn unknown_restrictions_count_as_set() {
    let tls = "TLS: !If [IsOpen, !Ref 'AWS::NoValue', {Mode: STRICT, Validation: {Trust: {}}}]";
    let denies = |import: &Import| {
        import.json("service-intentions", "sorry")["Sources"]
            .as_array()
            .is_some_and(|all| all.iter().any(|source| source["Action"] == "deny"))
    };
    let verifying = changed("Port: 81, Protocol: http}", &format!("Port: 81, Protocol: http}}, {tls}"));
    assert!(denies(&verifying) && calls(&verifying).len() == 4);
    let left_out = changed("[{PortMapping: {Port: 81, Protocol: http}}]", "!Ref Open");
    assert!(denies(&left_out) && calls(&left_out) == ["edge>till"]);
    assert!(!denies(&changed("Port: 81", "Port: !Ref Open")));
    let gateway = changed("Port: 8080, Protocol: http}", &format!("Port: 8080, Protocol: http}}, {tls}"));
    assert_eq!(gateway.json("api-gateway", "edge"), Json::Null);
    let mesh = changed("ALLOW_ALL", "!Ref Open");
    assert!(printed(mesh).contains("MeshDestinationsOnly = true"));
}

#[test]
fn a_node_keeps_its_subset_if_another_is_left_out() {
    let shop =
        SHOP.replace("NamespaceName: !Ref Domain,", "NamespaceName: n, Attributes: [{Key: v, Value: one}],");
    let import = import(&shop.replace("sorry.${Domain}", "${Open}"));
    assert_eq!(import.json("service-router", "front")["Routes"][1]["Destination"]["ServiceSubset"], "till");
}

#[test]
fn an_unknown_setting_leaves_the_rest() {
    let import = changed("Value: 9", "Value: !Ref Open");
    assert_eq!(
        losses(&import),
        "lost Route/rest spec.httpRoute.timeout.perRequest.value: Open has no value, so the setting is left out (t:45)\n"
    );
    assert_eq!(calls(&import).len(), 4);
}

#[test]
fn what_may_hide_resources_is_lost() {
    for resource in [
        "Child: {Type: 'AWS::CloudFormation::Stack'}",
        "Child: {Type: 'AWS::AppMesh::Rout'}",
        "Fn::Transform: {Name: 'AWS::Include'}",
    ] {
        assert!(!import(&format!("{SHOP}  {resource}")).is_equivalent(), "{resource}");
    }
}

#[test]
fn tags_and_templates_are_refused_elsewhere() {
    let error = import_all(&[("t", "kind: Service\nspec: !Ref x")], &[]).err().unwrap();
    assert!(error.to_string().starts_with("t:2: custom tags"), "{error}");
    let result = convert(Source::Istio, &[file("t", SHOP)], &Options::default());
    assert!(matches!(result, Err(InputError::OtherSource("appmesh"))));
}

#[test]
fn expansion_is_bounded() {
    let chain = |count: usize, name: &str| {
        let mesh = |i: usize| {
            format!(
                "  M{i}: {{Type: 'AWS::AppMesh::Mesh', Properties: {{MeshName: !Sub '{}'}}}}\n",
                name.replace('@', &format!("${{M{}.MeshName}}", i + 1))
            )
        };
        format!(
            "Resources:\n{}  M{count}: {{Type: 'AWS::AppMesh::Mesh'}}",
            (0..count).map(mesh).collect::<String>()
        )
    };
    assert!(losses(&import(&chain(2000, "@"))).contains("nested deeper than 100 levels"));
    let budget = Rc::new(Budget::new(Cost { bytes: 1 << 20, steps: usize::MAX }));
    let result =
        convert_within(Source::AppMesh, &[file("t", &chain(20, "@@@@"))], &Options::default(), &budget);
    assert!(matches!(result, Err(InputError::TooComplex { largest, .. }) if largest == "t"));
}
