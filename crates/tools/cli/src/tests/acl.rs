//! `acl ...`, `login` and `logout`.

use super::*;
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;

const ID: &str = "11111111-1111-1111-1111-111111111111";
const OTHER: &str = "11122222-2222-2222-2222-222222222222";

/// Returns the JSON body of the last request that matches `request`.
fn sent(fake: &Fake, request: &str) -> Value {
    let seen = fake.seen.lock().unwrap();
    let last = seen
        .iter()
        .rev()
        .find(|r| r.starts_with(request))
        .unwrap_or_else(|| panic!("no {request} in {seen:?}"));
    serde_json::from_str(last.lines().last().unwrap()).unwrap()
}

fn token(grants: &Value) -> String {
    let mut token = json!({
        "AccessorID": ID, "SecretID": "s", "Description": "d", "Local": false, "CreateTime": "2024-05-06T07:08:09.5Z",
        "ExpirationTime": "2025-05-06T07:08:09Z", "Hash": "AP8=", "CreateIndex": 5, "ModifyIndex": 6,
    });
    token.as_object_mut().unwrap().extend(grants.as_object().unwrap().clone());
    token.to_string()
}

#[test]
fn a_token_is_updated_list_by_list() {
    let stored = token(&json!({
        "Policies": [{ "ID": "p1", "Name": "one" }],
        "Roles": [{ "ID": "r1", "Name": "ops" }],
        "ServiceIdentities": [{ "ServiceName": "web" }],
    }));
    let one = format!("/v1/acl/token/{ID}");
    let fake = Fake::start(&[(&format!("GET {one}"), 200, &stored), (&format!("PUT {one}"), 200, &stored)]);
    let update = |flags: &[&str]| {
        let ran = fake.run(&[&["acl", "token", "update", "-accessor-id", ID], flags].concat());
        assert_eq!(ran.code, 0, "{}", ran.err);
        sent(&fake, "PUT")
    };
    let web = json!([{ "ServiceName": "web" }]);
    let body = update(&["-description", "new"]);
    assert_eq!((&body["Description"], &body["ServiceIdentities"]), (&"new".into(), &web));
    assert_eq!(body["Policies"], json!([{ "ID": "p1", "Name": "one" }]), "what is not given stays");
    let body = update(&["-policy-name", "two", "-append-role-name", "dev", "-append-role-name", "ops"]);
    assert_eq!(body["Policies"], json!([{ "Name": "two" }]));
    assert_eq!(body["Roles"], json!([{ "ID": "r1", "Name": "ops" }, { "Name": "dev" }]));
    let body =
        update(&["-merge-policies", "-policy-name", "two", "-replace-templated-policy", "builtin/dns"]);
    assert_eq!(body["Policies"], json!([{ "ID": "p1", "Name": "one" }, { "Name": "two" }]));
    assert_eq!(body["TemplatedPolicies"], json!([{ "TemplateName": "builtin/dns" }]));
    let both = fake.run(&["acl", "token", "update", "-node-identity=n:dc1", "-append-node-identity=m:dc1"]);
    assert_eq!(
        both.err,
        "Cannot combine the use of node-identity flag with append- variants. To set or overwrite existing node identities, use \
         -node-identity. To append to existing node identities, use -append-node-identity.\n"
    );
}

#[test]
fn unique_id_prefixes_are_expanded() {
    let one = token(&json!({}));
    let all = format!("[{one},{{\"AccessorID\":\"{OTHER}\"}}]");
    let fake = Fake::start(&[
        ("GET /v1/acl/tokens", 200, &all),
        (&format!("GET /v1/acl/token/{ID}"), 200, &one),
        (&format!("DELETE /v1/acl/token/{OTHER}"), 200, "true"),
    ]);
    let ran = fake.run(&["acl", "token", "read", "-meta", "-accessor-id", "11111"]);
    assert_eq!(
        ran.out,
        format!(
            "AccessorID:       {ID}\nSecretID:         s\nDescription:      d\nLocal:            false\n\
             Create Time:      2024-05-06 07:08:09.5 +0000 UTC\nExpiration Time:  2025-05-06 07:08:09 +0000 UTC\n\
             Hash:             00ff\nCreate Index:     5\nModify Index:     6\n\n"
        ),
        "{}",
        ran.err
    );
    let ran = fake.run(&["acl", "token", "delete", "-accessor-id", "1112"]);
    assert_eq!(ran.out, format!("Token \"{OTHER}\" deleted successfully\n"));
    for (id, why) in [
        ("111", "Partial token ID is not unique"),
        ("9", "No such token ID with prefix: 9\n\n`acl token list` shows those that exist."),
    ] {
        let ran = fake.run(&["acl", "token", "delete", "-accessor-id", id]);
        assert_eq!((ran.code, ran.err), (1, format!("Error determining token ID: {why}\n")));
    }
}

#[test]
fn rules_are_read_however_they_were_saved() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("r.hcl");
    let text = "\u{feff}key \"ü\" {\r\n  policy = \"read\"\r\n}\r\n";
    std::fs::write(&file, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
    let answer =
        format!(r#"{{"ID":"{ID}","Name":"p","Description":"","Rules":"a\n","Datacenters":["dc1","dc2"]}}"#);
    let fake = Fake::start(&[("PUT /v1/acl/policy", 200, &answer)]);
    let ran = fake.run(&["acl", "policy", "create", "-name", "p", "-rules", &format!("@{}", file.display())]);
    assert_eq!(
        ran.out,
        format!("ID:           {ID}\nName:         p\nDescription:  \nDatacenters:  dc1, dc2\nRules:\na\n\n"),
        "{}",
        ran.err
    );
    assert_eq!(sent(&fake, "PUT")["Rules"], "key \"ü\" {\n  policy = \"read\"\n}\n");
}

#[test]
fn role_update_merges_by_default() {
    let role = json!({
        "ID": ID, "Name": "r", "Description": "d", "NodeIdentities": [{ "NodeName": "n", "Datacenter": "dc1" }],
    });
    let (one, role) = (format!("/v1/acl/role/{ID}"), role.to_string());
    let fake = Fake::start(&[
        (&format!("GET {one}"), 200, &role),
        (&format!("PUT {one}"), 200, &role),
        ("GET /v1/acl/roles", 200, &format!("[{role}]")),
    ]);
    let update = ["acl", "role", "update", "-id", ID, "-service-identity", "web:dc1,dc2"];
    assert_eq!(
        fake.run(&update).out,
        format!(
            "ID:           {ID}\nName:         r\nDescription:  d\nNode Identities:\n   n (Datacenter: dc1)\n\n"
        )
    );
    let web = json!([{ "ServiceName": "web", "Datacenters": ["dc1", "dc2"] }]);
    let body = sent(&fake, "PUT");
    assert_eq!((&body["ServiceIdentities"], &body["NodeIdentities"][0]["NodeName"]), (&web, &"n".into()));
    assert_eq!(fake.run(&[&update[..], &["-no-merge", "-name=r"]].concat()).code, 0);
    assert_eq!(sent(&fake, "PUT"), json!({ "ID": ID, "Name": "r", "ServiceIdentities": web }));
    assert_eq!(
        fake.run(&["acl", "role", "list"]).out,
        format!(
            "r:\n   ID:           {ID}\n   Description:  d\n   Node Identities:\n      n (Datacenter: dc1)\n\n"
        )
    );
}

#[test]
fn auth_methods_keep_the_settings_that_are_not_given() {
    let stored = r#"{"Name":"k","Type":"kubernetes","Description":"d","MaxTokenTTL":"1h0m0s",
        "Config":{"Host":"https://k:6443","CACert":"c","ServiceAccountJWT":"j"},"CreateIndex":1,"ModifyIndex":1}"#;
    let fake = Fake::start(&[
        ("GET /v1/acl/auth-method/k", 200, stored),
        ("PUT /v1/acl/auth-method/k", 200, stored),
        ("PUT /v1/acl/auth-method", 200, stored),
        ("GET /v1/acl/auth-methods", 200, &format!("[{stored}]")),
    ]);
    let shown = "Name:         k\nType:         kubernetes\nDescription:  d\nMaxTokenTTL:  1h0m0s\nConfig:\n{\n  \
                 \"CACert\": \"c\",\n  \"Host\": \"https://k:6443\",\n  \"ServiceAccountJWT\": \"j\"\n}\n\n";
    assert_eq!(fake.run(&["acl", "auth-method", "read", "-name", "k"]).out, shown);
    assert_eq!(
        fake.run(&["acl", "auth-method", "list"]).out,
        "k:\n   Type:         kubernetes\n   Description:  d\n   MaxTokenTTL:  1h0m0s\n\n"
    );
    let update = ["acl", "auth-method", "update", "-name=k", "-kubernetes-host=https://new"];
    assert_eq!(fake.run(&update).out, shown);
    let config = json!({ "Host": "https://new", "CACert": "c", "ServiceAccountJWT": "j" });
    assert_eq!(sent(&fake, "PUT")["Config"], config);
    let create = ["acl", "auth-method", "create", "-type=kubernetes", "-name=k", "-kubernetes-host=h"];
    assert!(fake.run(&create).err.starts_with("Missing required '-kubernetes-ca-cert' flag"));
    let config = r#"-config={"CACert":"c","ServiceAccountJWT":"j"}"#;
    assert_eq!(fake.run(&[&create[..], &[config, "-max-token-ttl=5m"]].concat()).code, 0);
    let body = sent(&fake, "PUT");
    assert_eq!((&body["Config"]["Host"], &body["MaxTokenTTL"]), (&"h".into(), &"5m".into()));
    assert!(
        fake.run(&["acl", "auth-method", "create", "-type=jwt", "-name=j", "-config=[]"])
            .err
            .starts_with("Error loading configuration file: ")
    );
}

#[test]
fn binding_rules_are_written_and_shown() {
    let stored = format!(
        r#"{{"ID":"{ID}","Description":"","AuthMethod":"m","Selector":"value.a == \"b\"","BindType":"templated-policy",
            "BindName":"builtin/node","BindVars":{{"name":"${{value.n}}"}}}}"#
    );
    let one = format!("/v1/acl/binding-rule/{ID}");
    let fake = Fake::start(&[
        ("PUT /v1/acl/binding-rule", 200, &stored),
        (&format!("GET {one}"), 200, &stored),
        (&format!("PUT {one}"), 200, &stored),
        ("GET /v1/acl/binding-rules?authmethod=m", 200, &format!("[{stored}]")),
    ]);
    let lines = [
        "AuthMethod:   m",
        "Description:  ",
        "BindType:     templated-policy",
        "BindName:     builtin/node",
        "BindVars:     name=${value.n}",
        "Selector:     value.a == \"b\"\n\n",
    ];
    let create = ["acl", "binding-rule", "create", "-method=m", "-bind-name=x", "-bind-vars=name=y"];
    assert_eq!(fake.run(&create).out, format!("ID:           {ID}\n{}", lines.join("\n")));
    let expected =
        json!({ "AuthMethod": "m", "BindType": "service", "BindName": "x", "BindVars": { "name": "y" } });
    assert_eq!(sent(&fake, "PUT"), expected);
    let listed = fake.run(&["acl", "binding-rule", "list", "-method", "m"]).out;
    assert_eq!(listed, format!("{ID}:\n   {}", lines.join("\n   ")));
    assert_eq!(fake.run(&["acl", "binding-rule", "update", "-id", ID, "-selector", "s"]).code, 0);
    let body = sent(&fake, "PUT");
    assert_eq!((&body["Selector"], &body["BindName"]), (&"s".into(), &"builtin/node".into()));
}

#[test]
fn login_writes_the_sink_file_only_on_success() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let (bearer, sink) = (path("jwt"), path("sink"));
    std::fs::write(&bearer, "a.b.c\r\n").unwrap();
    std::fs::write(&sink, "old").unwrap();
    let login = |fake: &Fake, sink: &str| {
        fake.run(&[
            "login",
            "-method=m",
            "-meta=a=b",
            "-bearer-token-file",
            &bearer,
            "-token-sink-file",
            sink,
        ])
    };
    let refusing = Fake::start(&[("POST /v1/acl/login", 403, "Permission denied")]);
    let ran = login(&refusing, &sink);
    assert_eq!(
        (ran.code, ran.err.as_str()),
        (1, "Error logging in: Unexpected response code: 403 (Permission denied)\n")
    );
    assert_eq!(std::fs::read_to_string(&sink).unwrap(), "old");
    let fake = Fake::start(&[
        ("POST /v1/acl/login", 200, r#"{"AccessorID":"a","SecretID":"the-secret"}"#),
        ("POST /v1/acl/logout", 200, "true"),
    ]);
    let ran = login(&fake, &sink);
    assert_eq!((ran.code, ran.out.as_str(), ran.err.as_str()), (0, "", ""));
    assert_eq!(
        sent(&fake, "POST"),
        json!({ "AuthMethod": "m", "BearerToken": "a.b.c", "Meta": { "a": "b" } })
    );
    assert_eq!(std::fs::read_to_string(&sink).unwrap(), "the-secret");
    assert_eq!(std::fs::metadata(&sink).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 2, "an unfinished file was left behind");
    assert_eq!(fake.run(&["logout", "-token-file", &sink]).code, 0);
    assert!(fake.last().contains("x-consul-token: the-secret\r"));
    let ran = fake.run(&["logout", "-open-browser", "-token-file", &sink]);
    assert!(ran.code == 0 && ran.err.starts_with("Warning: -open-browser is ignored"), "{}", ran.err);

    let asked = fake.seen.lock().unwrap().len();
    let ran = login(&fake, &path("no/such/dir"));
    assert!(ran.err.starts_with("Error writing token to file sink: open "), "{}", ran.err);
    assert_eq!(fake.seen.lock().unwrap().len(), asked, "a token was made that nobody has");
}

#[test]
fn bootstrap_reads_the_secret_from_a_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("secret");
    std::fs::write(&file, format!("{OTHER}\n")).unwrap();
    let fake = Fake::start(&[("PUT /v1/acl/bootstrap", 200, &token(&json!({})))]);
    assert_eq!(fake.run(&["acl", "bootstrap"]).code, 0);
    assert!(fake.last().ends_with("\r\n\n"), "no body was due: {}", fake.last());
    for given in [file.to_str().unwrap(), OTHER] {
        assert_eq!(fake.run(&["acl", "bootstrap", given]).code, 0);
        assert_eq!(sent(&fake, "PUT"), json!({ "BootstrapSecret": OTHER }));
    }
    let done = "Permission denied: ACL bootstrap no longer allowed (reset index: 9)";
    let fake = Fake::start(&[("PUT /v1/acl/bootstrap", 403, done)]);
    assert!(fake.run(&["acl", "bootstrap"]).err.contains("ACLs are already bootstrapped."));
}

#[test]
fn an_agent_gets_its_tokens() {
    let fake = Fake::start(&[("PUT /v1/agent/token/agent_recovery", 200, "")]);
    let addr = fake.addr.to_string();
    let args = ["acl", "set-agent-token", "recovery", "-"];
    let ran = run_with(&[("CONSUL_HTTP_ADDR", &addr)], &args, "s3cret\n");
    assert_eq!(ran.out, "ACL token \"recovery\" set successfully\n", "{}", ran.err);
    assert_eq!(sent(&fake, "PUT"), json!({ "Token": "s3cret" }));
    let ran = fake.run(&["acl", "set-agent-token", "dns", "x"]);
    assert!(
        ran.err.starts_with("Failed to set ACL token \"dns\": Unexpected response code: 404"),
        "{}",
        ran.err
    );
}

#[test]
fn a_templated_policy_is_previewed_from_a_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("t.hcl");
    std::fs::write(&file, "TemplatedPolicies \"builtin/service\" { Name = \"web\" }\n").unwrap();
    let policy = r#"{"ID":"x","Name":"synthetic","Rules":"r"}"#;
    let fake = Fake::start(&[("POST /v1/acl/templated-policy/preview/builtin/service", 200, policy)]);
    let ran = fake.run(&["acl", "templated-policy", "preview", "-file", file.to_str().unwrap()]);
    assert!(ran.out.ends_with("Rules:\nr\n"), "{}{}", ran.out, ran.err);
    assert_eq!(sent(&fake, "POST"), json!({ "name": "web" }));
}

#[test]
fn a_decision_is_explained() {
    let refused = format!(
        r#"{{"Allow":false,"AccessorID":"{ID}","Source":"header","DecidedBy":"prefix rule",
            "Rule":"service_prefix \"\" {{\n  policy = \"read\"\n}}","Policy":"readers","Role":"",
            "Grant":"service \"web\" {{ policy = \"write\" }}"}}"#
    );
    let fake = Fake::start(&[("POST /v1/internal/acl/explain", 200, &refused)]);
    let ran = fake.run(&["acl", "explain", "service:write", "web"]);
    assert_eq!(
        ran.out,
        format!(
            "Permission:   service:write on \"web\"\nAllowed:      no\nToken:        {ID}\nToken from:   header\n\
             Decided by:   prefix rule\nRule:         service_prefix \"\" {{\n                policy = \"read\"\n              }}\n\
             Policy:       readers\nTo allow it:  service \"web\" {{ policy = \"write\" }}\n"
        ),
        "{}",
        ran.err
    );
    assert_eq!(sent(&fake, "POST"), json!({ "Resource": "service", "Segment": "web", "Access": "write" }));
    assert_eq!(fake.run(&["acl", "explain", "-accessor-id", ID, "operator"]).code, 0);
    assert_eq!(
        sent(&fake, "POST"),
        json!({ "Resource": "operator", "Segment": "", "Access": "read", "AccessorID": ID })
    );
    assert!(fake.run(&["acl", "explain"]).err.starts_with("Missing RESOURCE argument"));
}

#[test]
fn aws_login_needs_no_bearer_token_file() {
    let dir = tempfile::tempdir().unwrap();
    let sink = dir.path().join("sink").display().to_string();
    let fake = Fake::start(&[("POST /v1/acl/login", 200, r#"{"AccessorID":"a","SecretID":"the-secret"}"#)]);
    let login = |more: &[&str]| {
        let all = [&["login", "-method", "aws", "-token-sink-file", &sink], more].concat();
        fake.run(&all)
    };
    let ran = login(&["-aws-auto-bearer-token", "-aws-region", "eu-west-1", "-aws-include-entity"]);
    assert_eq!((ran.code, ran.out.as_str()), (0, ""), "{ran:?}");
    assert_eq!(std::fs::read_to_string(&sink).unwrap(), "the-secret");
    for (more, wanted) in [
        (&["-aws-region", "x"][..], "Missing required '-bearer-token-file' flag"),
        (&["-aws-region", "x", "-bearer-token-file", "f"], "Missing '-aws-auto-bearer-token' flag"),
        (
            &["-aws-auto-bearer-token", "-bearer-token-file", "f"],
            "Cannot use '-bearer-token-file' flag with '-aws-auto-bearer-token'",
        ),
        (
            &["-aws-auto-bearer-token", "-aws-region", "nowhere"],
            "Error generating AWS bearer token: no AWS credentials found",
        ),
    ] {
        let ran = login(more);
        assert_eq!((ran.code, ran.err.trim()), (1, wanted));
    }
}
