use super::{Fake, run, run_with};

const INPUT: &str = "
apiVersion: appmesh.k8s.aws/v1beta2
kind: Mesh
metadata: {name: m}
---
apiVersion: appmesh.k8s.aws/v1beta2
kind: VirtualNode
metadata: {name: web, namespace: shop}
spec:
  listeners: [{portMapping: {port: 80, protocol: http}}]
  serviceDiscovery: {dns: {hostname: web.shop.svc.cluster.local}}
";

#[test]
fn import_gives_parameters_to_templates() {
    let template = "
Parameters: {Host: {Type: String}}
Resources:
  Web:
    Type: AWS::AppMesh::VirtualNode
    Properties:
      MeshName: m
      Spec: {Listeners: [{PortMapping: {Port: 80, Protocol: http}}], ServiceDiscovery: {DNS: {Hostname: !Ref Host}}}
";
    let bare = run_with(&[], &["import", "appmesh", "-"], template);
    assert!(
        bare.code == 2 && bare.out.is_empty() && bare.err.contains("-parameter NAME=VALUE for Host"),
        "{bare:?}"
    );
    let given = run_with(&[], &["import", "appmesh", "-", "-parameter", "stdin:Host=shop"], template);
    assert!(given.out.contains("\"shop\""), "{given:?}");
    let misspelt = run_with(&[], &["import", "appmesh", "-", "-parameter", "host=shop"], template);
    assert!(misspelt.code == 1 && misspelt.err.contains("\"host\""), "{misspelt:?}");
}

#[test]
fn import_prints_writes_files_and_applies() {
    let printed = run_with(&[], &["import", "appmesh", "-", "-format", "crd"], INPUT);
    assert!(printed.code == 2 && printed.out.contains("kind: ServiceDefaults"), "{printed:?}");
    assert!(printed.err.starts_with("differs Mesh/m spec.egressFilter: "), "{printed:?}");

    let dir = tempfile::tempdir().unwrap();
    let (input, out) = (dir.path().to_str().unwrap(), dir.path().join("out"));
    std::fs::write(dir.path().join("in.YAML"), INPUT).unwrap();
    assert_eq!(run(&["import", "appmesh", input, "-out", out.to_str().unwrap()]).code, 2);
    let text = std::fs::read_to_string(out.join("03-service-defaults.shop.web.hcl")).unwrap();
    assert!(text.starts_with("# From VirtualNode/web\nKind      = \"service-defaults\"\n"), "{text}");

    let agent = Fake::start(&[
        ("GET /v1/config/?ns=%2A", 200, r#"[{"Kind": "mesh", "ValidateClusters": true, "ModifyIndex": 7}]"#),
        ("PUT /v1/namespace", 200, "{}"),
        ("PUT /v1/config?cas=7&ns=default", 200, "true"),
        ("PUT /v1/config?cas=0&ns=shop", 200, "false"),
    ]);
    let applied = agent.run(&["import", "appmesh", "-apply", input]);
    assert_eq!(applied.out, "Namespace created: shop\nConfig entry written: mesh/mesh\n", "{applied:?}");
    assert!(applied.code == 1 && applied.err.contains("Stopped after 1 of 2 entries"), "{applied:?}");
    let seen = agent.seen.lock().unwrap().concat();
    assert!(seen.contains(r#"{"MeshDestinationsOnly":true},"ValidateClusters":true"#), "{seen}");

    std::fs::write(dir.path().join("bad.json"), "{\n\"a\": }}").unwrap();
    let failed = run(&["import", "appmesh", input]);
    assert!(failed.code == 1 && failed.out.is_empty() && failed.err.contains("bad.json:2: "), "{failed:?}");
}
