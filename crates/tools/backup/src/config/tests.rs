use super::*;

fn load(files: &[(&str, &str)], flags: &[(&'static str, &'static str)]) -> Result<Config, String> {
    let files: Vec<_> = files.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect();
    let flag = |name: &str| flags.iter().find(|(flag, _)| *flag == name).map(|(_, value)| *value);
    Config::new(&files, &flag, &BTreeMap::new(), &|_| None).map_err(|e| e.to_string())
}

fn hcl(body: &str) -> Result<Config, String> {
    load(&[("a.hcl", &format!("snapshot_agent {{\n{body}\n}}"))], &[])
}

fn labels(config: &Config) -> Vec<&str> {
    config.targets.iter().map(|target| target.label.as_str()).collect()
}

#[test]
fn flags_override_files_which_the_agent_may_share() {
    let json = r#"{"server": true, "snapshot_agent": {"token_file": "t", "datacenter": "", "license_path": "x",
        "login": {"meta": {}}, "Snapshot": {"interval": "30m", "retain": 5, "stale": true},
        "local_storage": {"path": "."}, "google_storage": {"bucket": ""},
        "aws_storage": {"s3_region": "eu-west-1", "s3_bucket": "b"}}}"#;
    let files = [
        ("a.json", json),
        ("b.hcl", "snapshot_agent { snapshot { retain = \"7\" } }"),
        ("c.hcl", "ui = true"),
    ];
    let config = load(&files, &[("interval", "0"), ("token", "secret")]).unwrap();
    assert_eq!((config.interval, config.retain, config.max_failures), (Duration::ZERO, 7, 3));
    assert_eq!(
        ["token", "token-file", "stale"].map(|flag| config.get(flag)),
        [Some("secret"), None, Some("true")]
    );
    assert_eq!(labels(&config), ["s3://b/consul-snapshot"]);
    assert_eq!(config.warnings, ["a.json:1: license_path: ignored, because no license is needed"]);
    assert!(load(&files[2..], &[]).is_err());
}

#[test]
fn destinations_have_the_endpoints_of_their_clouds() {
    let config = hcl(r#"backup_destinations {
        local_storage = [{ path = "/a/" }, { path = "/b" }]
        aws_storage = [
          { s3_bucket = "one", s3_region = "cn-north-1", s3_key_prefix = "/x/y/" },
          { s3_bucket = "t.wo", s3_region = "us-east-1", s3_static_snapshot_name = "latest.snap" },
          { s3_bucket = "three", s3_region = "r", s3_endpoint = "minio:9000" },
          { s3_bucket = "three", s3_region = "r", s3_endpoint = "http://other", s3_force_path_style = true },
        ]
        azure_blob_storage { account_name = "acc", container_name = "c", environment = "AzureUSGovernmentCloud" }
        google_storage { bucket = "g" }
    }"#)
    .unwrap();
    let endpoint = |target: &Target| match &target.location {
        Location::Bucket(bucket) => bucket.endpoint.clone(),
        Location::Directory(_) => String::new(),
    };
    let found: Vec<_> = config.targets.iter().map(|t| format!("{} {}", t.label, endpoint(t))).collect();
    let expected = [
        "/a ",
        "/b ",
        "s3://one/x/y https://one.s3.cn-north-1.amazonaws.com.cn",
        "s3://t.wo/latest.snap https://s3.us-east-1.amazonaws.com",
        "s3://three/consul-snapshot https://three.minio:9000",
        "s3://three/consul-snapshot at http://other http://other",
        "azure://c https://acc.blob.core.usgovcloudapi.net",
        "gs://g https://storage.googleapis.com",
    ];
    assert_eq!(found, expected);
}

#[test]
fn s3_uploads_have_a_checksum_unless_it_is_disabled() {
    for disabled in [false, true] {
        let body = format!(
            r#"aws_storage {{ s3_bucket = "b", s3_region = "r", s3_disable_checksum = {disabled} }}"#
        );
        let Location::Bucket(bucket) = hcl(&body).unwrap().targets.remove(0).location else {
            panic!("no bucket")
        };
        let Provider::S3 { options, .. } = bucket.provider else { panic!("not S3") };
        assert_eq!(options.contains(&("aws_checksum_algorithm", "sha256".to_owned())), !disabled);
    }
}

#[test]
fn errors_name_the_file_line_and_key() {
    for (body, expected) in [
        ("snapshot {\n retian = 3 }", "a.hcl:3: snapshot.retian: unknown key"),
        ("snapshot { retain = -1 }", "a.hcl:2: snapshot.retain: \"-1\" is not a whole number"),
        ("snapshot { interval = 60 }", "a.hcl:2: snapshot.interval: \"60\" is not a duration"),
        ("snapshot { stale = \"maybe\" }", "a.hcl:2: snapshot.stale: must be true or false"),
        ("snapshot = 1", "a.hcl:2: snapshot must be a block"),
        ("token = [\"secret\"]", "a.hcl:2: token: must be a string"),
        ("login { auth_method = \"k\" }", "a.hcl:2: login.auth_method: needs a bearer token"),
        ("aws_storage { s3_bucket = \"b\" }", "a.hcl:2: aws_storage.s3_bucket: needs s3_region"),
        ("google_storage { bucket = \"b/x\" }", "a.hcl:2: google_storage.bucket: may contain only"),
        (
            "google_storage { bucket = \"b\", endpoint = \"http://u:secret@h\" }",
            "a.hcl:2: google_storage.endpoint: must be an HTTP",
        ),
        ("backup_destinations { s3 {} }", "a.hcl:2: backup_destinations.s3: unknown key"),
        ("backup_destinations { aws_storage {} }", "backup_destinations has no entry"),
        ("backup_destinations { local_storage = [{}, {}] }", "backup_destinations lists /"),
        (
            "backup_destinations { local_storage {} }\ngoogle_storage { bucket = \"b\" }",
            "a.hcl:3: google_storage.bucket: cannot be combined",
        ),
    ] {
        let error = hcl(body).err().unwrap();
        assert!(error.starts_with(expected) && !error.contains("secret"), "{error}");
    }
}
