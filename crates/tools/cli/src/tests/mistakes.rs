//! Common mistakes of new users, and the hints for them.

use super::*;

impl Fake {
    fn run_line(&self, line: &str) -> Ran {
        self.run(&line.split(' ').collect::<Vec<_>>())
    }
}

#[test]
fn a_wrong_command_line_gets_its_remedy_without_a_request() {
    let fake = Fake::start(&[]);
    for (line, help) in [
        ("memebrs", "Did you mean `praetor members`?"),
        ("help kv", "`praetor -help`?"),
        ("token list", "`praetor acl token`?"),
        ("kv gte a", "there is no command \"kv gte\""),
        ("kv set a s3cret", "`praetor kv put`?"),
        ("kv list", "`praetor kv get -keys`?"),
        ("acl token ls", "`praetor acl token list`?"),
        ("acl policies list", "`praetor acl policy`?"),
        ("services list", "`praetor catalog services`?"),
        ("-token s3cret members", "flags must come after the name"),
        ("-token=s3cret members", "subcommand: -token."),
        ("kv -token=s3cret get a", "Flags must come after the name"),
        ("kv get a -token=s3cret", "-token was read as an argument. Flags must come first"),
        ("kv get a -h", "-help was read as an argument"),
        ("intention create web db -deny", "-deny was read as an argument"),
        ("kv get -recruse a", "Did you mean -recurse?"),
        ("kv get -tokn=s3cret a", "flag provided but not defined: -tokn\n"),
        ("kv get -dc dc1 a", "Did you mean -datacenter?"),
        ("namespace read -name x", "no flag -name. Usage: praetor namespace read [options] NAME"),
        ("members -addr x", "Did you mean -http-addr?"),
        ("acl token create -policy web", " or -policy-"),
        ("kv get -recurse true a", "write -recurse=true"),
        ("kv get –recurse a", "not a plain hyphen"),
        ("keyring list", "Did you mean -list?"),
        ("kv put a hello world", "Quote DATA"),
        ("kv put -flags=-1 a", "0 or more"),
        ("kv put -ttl=30 a", "-ttl: missing unit; write a duration such as"),
        ("kv put -ttl= a", "-ttl: invalid duration"),
        ("kv import kv.json", "@kv.json"),
        ("kv import {}", "as `kv export` prints it"),
        ("acl policy read web", "(-id <id> | -name <name>)"),
        ("acl policy list -format=jsno", "Did you mean \"json\"? Valid values: pretty, json."),
        ("acl token create -policy-name a -expires-ttl 30d", "-expires-ttl: unknown unit \"d\""),
        ("acl token create -node-identity n1", "NODE:DATACENTER"),
        ("acl set-agent-token agnet s3cret", "Did you mean \"agent\"?"),
        ("acl auth-method create -name a -type jwt -config a.json", "@a.json"),
        ("watch -type=keys", "Did you mean \"key\"?"),
        ("watch -type=service -passingonly=yes", "write true or false"),
        ("lock -timeout=5 a true", "-timeout: missing unit"),
        ("debug -capture=log", "Did you mean \"logs\"?"),
        ("tls cert create -server", "`tls ca create`"),
    ] {
        let ran = fake.run_line(line);
        assert!(ran.code != 0 && ran.err.contains(help) && !ran.err.contains("s3cret"), "{line}: {ran:?}");
        assert_eq!(fake.last(), "", "{line}");
    }
}

#[test]
fn a_doubtful_command_line_succeeds_with_a_warning() {
    for (line, request, warning) in [
        ("kv put a -cas", "PUT /v1/kv/a", "Warning: -cas was read as an argument"),
        ("kv put a=b", "PUT /v1/kv/a%3Db", "the value is empty"),
        ("kv delete web/", "DELETE /v1/kv/web/", "add -recurse"),
        ("reload now", "PUT /v1/agent/reload", "takes no arguments"),
        ("kv put -- a -cas", "PUT /v1/kv/a", ""),
        ("kv put a -5", "PUT /v1/kv/a", ""),
        ("kv put -cas -ttl=30s a true", "PUT /v1/kv/a?cas=0&ttl=30s", ""),
    ] {
        let ran = Fake::start(&[(request, 200, "true")]).run_line(line);
        assert!(ran.code == 0 && ran.err.contains(warning), "{line}: {ran:?}");
        assert_eq!(ran.err.is_empty(), warning.is_empty(), "{line}: {ran:?}");
    }
}

#[test]
fn a_rejection_keeps_its_text_and_gets_a_remedy() {
    for (line, request, status, body, help) in [
        (
            "kv get -datacenter=x a",
            "GET /v1/kv/a?dc=x",
            500,
            "No path to datacenter",
            "`catalog datacenters`",
        ),
        ("kv get web/", "GET /v1/kv/web/", 404, "", "add -recurse"),
        ("acl token list", "GET /v1/acl/tokens", 401, "ACL support disabled", "acl.enabled"),
        (
            "acl token create -policy-name a,b",
            "PUT /v1/acl/token",
            500,
            "No such ACL policy with name",
            "repeat",
        ),
        ("acl policy read -name a", "GET /v1/acl/policy/name/a", 404, "", "`acl policy list`"),
        ("join a", "PUT /v1/agent/join/a", 500, "not a gossip message", "8301"),
        ("intention create a b", "POST /v1/connect/intentions", 500, "more than once", "add -replace"),
    ] {
        let existing = ("GET /v1/connect/intentions/exact?destination=b&source=a", 200, "{}");
        let ran = Fake::start(&[(request, status, body), existing]).run_line(line);
        assert!(ran.code == 1 && ran.err.contains(body) && ran.err.contains(help), "{line}: {ran:?}");
    }
}

#[test]
fn an_empty_result_names_acls_only_if_they_may_be_the_cause() {
    let routes = [
        ("GET /v1/agent/members?segment=_all", 200, "[]"),
        ("GET /v1/catalog/nodes", 200, "[]"),
        ("GET /v1/catalog/services", 200, "{}"),
        ("GET /v1/connect/intentions", 200, "[]"),
    ];
    for (header, token, is_hinted) in [
        ("X-Consul-Default-Acl-Policy: deny\r\n", "", true),
        ("X-Consul-Default-Acl-Policy: deny\r\n", "t", false),
        ("X-Consul-Default-Acl-Policy: allow\r\n", "", false),
        ("X-Consul-Results-Filtered-By-Acls: true\r\n", "t", true),
    ] {
        let fake = Fake::with_headers(header, &routes);
        for command in [
            "members",
            "catalog nodes",
            "catalog services",
            "intention list",
            "kv get -keys",
            "kv get -recurse",
            "kv export",
        ] {
            let ran = fake.run_line(&format!("{command} -token={token}"));
            assert_eq!(ran.err.contains("ACLs"), is_hinted, "{command}, {header}: {ran:?}");
        }
        assert!(fake.run_line("members -status=alvie").err.contains("Did you mean \"alive\"?"));
    }
}

#[test]
fn a_token_variable_that_is_overridden_gets_a_warning() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "s3cret-a\n").unwrap();
    let address = Fake::start(&[]).addr.to_string();
    for (variable, flag, warns) in
        [("s3cret-b", "-token=", true), ("s3cret-a", "-token=", false), ("s3cret-b", "-token=c", false)]
    {
        let env = [
            ("CONSUL_HTTP_ADDR", address.as_str()),
            ("CONSUL_HTTP_TOKEN_FILE", file.path().to_str().unwrap()),
            ("CONSUL_HTTP_TOKEN", variable),
        ];
        let ran = run_with(&env, &["members", flag], "");
        assert_eq!(ran.err.contains("CONSUL_HTTP_TOKEN is ignored"), warns, "{ran:?}");
        assert!(!ran.err.contains("s3cret"));
    }
}

#[test]
fn mistakes_in_rules_have_their_file_and_line() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    let create =
        |fake: &Fake, rules: &str| fake.run(&["acl", "policy", "create", "-name=p", "-rules", rules]).err;
    let refusing = |rules: &str| {
        let refusal = ::acl::rules::read(rules, &types::Tenancy::default()).unwrap_err().to_string();
        Fake::start(&[("PUT /v1/acl/policy", 500, &refusal)])
    };
    for (rule, reason) in [
        (r#"key "a" { policy = "rw" }"#, "policy must be"),
        (r#"service "a" { policy = "read", intentions = "x" }"#, "intentions must be"),
        (r#"mesh = "all""#, "mesh must be"),
        ("mesh = true", "mesh takes only a level"),
        ("mesh = 'read'", "expected a value"),
    ] {
        let rules = format!("# Rules\n{rule}\n");
        std::fs::write(path, &rules).unwrap();
        let error = create(&refusing(&rules), &format!("@{path}"));
        assert!(error.contains(&format!("{path}:2: {reason}")) && !error.contains("&acl."), "{error}");
        assert!(error.ends_with(&format!("2 | {rule}\n")), "{error}");
    }
    assert!(create(&refusing(path), path).ends_with(&format!("before its name: @{path}\n")));

    let accepting = Fake::start(&[("PUT /v1/acl/policy", 200, "{}")]);
    assert!(create(&accepting, "-").contains("the rules are empty"));

    let header = "X-Praetor-Warning: line 1: a; b; line 2: c\r\n";
    let warning = Fake::with_headers(header, &[("PUT /v1/acl/policy", 200, "{}")]);
    assert_eq!(
        create(&warning, &format!("@{path}")),
        format!("Warning: {path}:1: a; b\nWarning: {path}:2: c\n")
    );
}
