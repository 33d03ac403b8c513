//! The server accepts the AWS login that the CLI signs, for every credential source.

use super::support::{MockHttp, NOW, Server};
use crate::AwsLogin;
use cloud_credentials::aws::Machine;
use serde_json::{Value, json};
use std::{collections::BTreeMap, io, path::Path};

const STS: &str = "https://sts.eu-west-1.amazonaws.com/";
const IAM: &str = "https://iam.amazonaws.com/";

fn identity(web: &MockHttp, sts: &str, iam: &str) {
    let told = "<Arn>arn:aws:sts::123:assumed-role/Web/session</Arn><UserId>AROA1:session</UserId><Account>123</Account>";
    let xml = format!(
        "<GetCallerIdentityResponse><GetCallerIdentityResult>{told}</GetCallerIdentityResult></GetCallerIdentityResponse>"
    );
    web.on(&format!("POST {sts}"), (200, "text/xml", xml));
    let role = "<Role><Arn>arn:aws:iam::123:role/shop/Web</Arn><RoleId>AROA1</RoleId></Role>";
    let xml = format!("<GetRoleResponse><GetRoleResult>{role}</GetRoleResult></GetRoleResponse>");
    web.on(&format!("POST {iam}"), (200, "text/xml", xml));
}

/// Builds a bearer token on a mock host with the given environment variables and files.
async fn bearer(web: &MockHttp, options: &AwsLogin, has: &Value, files: &Value) -> Result<String, String> {
    let text = |all: &Value, name: &str| all[name].as_str().map(str::to_owned);
    let machine = Machine {
        variable: &|name| text(has, name),
        file: &|path: &Path| text(files, &path.display().to_string()),
        process: &|line| {
            Box::pin(std::future::ready(
                text(files, line).ok_or_else(|| io::Error::other("exit status: 127")),
            ))
        },
        fetch: web,
        near: web,
        now_ms: NOW * 1000,
    };
    options.bearer_token(&machine).await.map_err(|e| e.to_string())
}

fn keys_in_environment() -> Value {
    json!({"AWS_ACCESS_KEY_ID": "AKID", "AWS_SECRET_ACCESS_KEY": "secret", "AWS_REGION": "eu-west-1"})
}

#[tokio::test]
async fn the_server_identifies_the_signer() {
    let server = Server::default();
    identity(&server.web, STS, IAM);
    let config = json!({
        "BoundIAMPrincipalARNs": ["arn:aws:iam::123:role/shop/*"], "EnableIAMEntityDetails": true, "ServerIDHeaderValue": "dc1",
    });
    server.method("aws-iam", &config).await.unwrap();
    server.rule("entity_path == `/shop/`", "service", "${entity_name}").await.unwrap();
    let asked = AwsLogin { server_id: "dc1".into(), include_entity: true, ..AwsLogin::default() };
    let made = bearer(&server.web, &asked, &keys_in_environment(), &json!({})).await.unwrap();
    assert!(!made.contains("secret"), "the keys stay where they are");
    server.web.asked();
    assert_eq!(server.login(&made).await.unwrap().grants.services[0].service, "web");
    let asked: Vec<_> = server.web.asked().into_iter().map(|request| request.url).collect();
    assert_eq!(asked, [STS, IAM]);

    let without = AwsLogin::default();
    let made = bearer(&server.web, &without, &keys_in_environment(), &json!({})).await.unwrap();
    assert_eq!(server.login(&made).await.unwrap_err(), "missing header \"X-Consul-IAM-ServerID\"");
}

/// Returns the access key ID and session token that a bearer token was signed with.
fn signed_by(bearer: &str) -> (String, String) {
    use base64::{Engine as _, engine::general_purpose::STANDARD};
    let token: Value = serde_json::from_str(bearer).unwrap();
    let headers = STANDARD.decode(token["iam_request_headers"].as_str().unwrap()).unwrap();
    let headers: BTreeMap<String, Vec<String>> = serde_json::from_slice(&headers).unwrap();
    let by = headers["Authorization"][0].split("Credential=").nth(1).unwrap();
    let session = headers.get("X-Amz-Security-Token").map_or("", |values| &values[0]);
    (by.split('/').next().unwrap().to_owned(), session.to_owned())
}

#[tokio::test]
async fn credentials_follow_the_aws_provider_chain() {
    let web = MockHttp::default();
    let lent = |id: &str| json!({"AccessKeyId": id, "SecretAccessKey": "s", "Token": "t"});
    web.on_json("GET http://169.254.170.2/creds", &lent("of container"));
    web.on("PUT http://127.0.0.1:1/latest/api/token", (200, "text/plain", "token".into()));
    let roles = "GET http://127.0.0.1:1/latest/meta-data/iam/security-credentials/";
    web.on(roles, (200, "text/plain", "web\n".into()));
    web.on_json(&format!("{roles}web"), &lent("of machine"));
    let told = "<Credentials><AccessKeyId>of pod</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken></Credentials>";
    let told = format!("<AssumeRoleWithWebIdentityResult>{told}</AssumeRoleWithWebIdentityResult>");
    let told = format!("<AssumeRoleWithWebIdentityResponse>{told}</AssumeRoleWithWebIdentityResponse>");
    web.on("POST https://sts.amazonaws.com/", (200, "text/xml", told));
    let files = json!({
        "/home/a/.aws/credentials": "[other]\naws_access_key_id = of other\naws_secret_access_key=s\n[default]\naws_access_key_id = of file\naws_secret_access_key = s\n",
        "/token": "jwt\n",
    });
    for (has, wanted) in [
        (keys_in_environment(), ("AKID", "")),
        (json!({"HOME": "/home/a"}), ("of file", "")),
        (json!({"HOME": "/home/a", "AWS_PROFILE": "other"}), ("of other", "")),
        (json!({"AWS_WEB_IDENTITY_TOKEN_FILE": "/token", "AWS_ROLE_ARN": "r"}), ("of pod", "t")),
        (json!({"AWS_CONTAINER_CREDENTIALS_RELATIVE_URI": "/creds"}), ("of container", "t")),
        (json!({"AWS_EC2_METADATA_SERVICE_ENDPOINT": "http://127.0.0.1:1/"}), ("of machine", "t")),
    ] {
        let made = bearer(&web, &AwsLogin::default(), &has, &files).await.unwrap();
        let (id, session) = signed_by(&made);
        assert_eq!((id.as_str(), session.as_str()), wanted, "{has}");
    }
    let none = json!({"AWS_EC2_METADATA_DISABLED": "true"});
    let why = bearer(&web, &AwsLogin::default(), &none, &files).await.unwrap_err();
    assert!(why.starts_with("no AWS credentials found: "), "{why}");
    let half = AwsLogin { access_key_id: "AKID".into(), ..AwsLogin::default() };
    let why = bearer(&web, &half, &none, &files).await.unwrap_err();
    assert_eq!(why, "-aws-access-key-id needs -aws-secret-access-key");
}

#[tokio::test]
async fn each_partition_has_its_own_endpoints() {
    for (region, sts, iam, iam_region) in [
        (
            "cn-northwest-1",
            "sts.cn-northwest-1.amazonaws.com.cn",
            "iam.cn-north-1.amazonaws.com.cn",
            "cn-north-1",
        ),
        ("us-gov-east-1", "sts.us-gov-east-1.amazonaws.com", "iam.us-gov.amazonaws.com", "us-gov-west-1"),
        ("us-iso-west-1", "sts.us-iso-west-1.c2s.ic.gov", "iam.us-iso-east-1.c2s.ic.gov", "us-iso-east-1"),
        ("aws-global", "sts.amazonaws.com", "iam.amazonaws.com", "us-east-1"),
    ] {
        let server = Server::default();
        identity(&server.web, &format!("https://{sts}/"), &format!("https://{iam}/"));
        let config =
            json!({"BoundIAMPrincipalARNs": ["arn:aws:iam::123:role/*"], "EnableIAMEntityDetails": true});
        server.method("aws-iam", &config).await.unwrap();
        server.rule("", "service", "web").await.unwrap();
        let asked = AwsLogin { region: region.into(), include_entity: true, ..AwsLogin::default() };
        let made = bearer(&server.web, &asked, &keys_in_environment(), &json!({})).await.unwrap();
        server.login(&made).await.unwrap();
        let headers = server.web.asked().pop().unwrap().headers;
        assert!(
            headers.iter().any(|(_, value)| value.contains(&format!("/{iam_region}/iam/"))),
            "{headers:?}"
        );
    }
}

const CONFIG: &str = "
[default] # a comment
AWS_ACCESS_KEY_ID = static # a comment
aws_secret_access_key = s
s3 =
  aws_access_key_id = nested
[profile overridden]
aws_access_key_id = config
[profile process]
credential_process = helper --json
[profile  role]
role_arn = deploy
source_profile = process
external_id = shop
region = eu-west-1
[profile sso]
sso_session = corp
sso_account_id = 123
sso_role_name = Dev
[sso-session corp]
sso_region = eu-west-1
[profile loop]
role_arn = deploy
source_profile = loop
[profile mfa]
role_arn = deploy
mfa_serial = device
[profile broken]
credential_process = missing
";

#[tokio::test]
async fn profiles_of_the_config_file_provide_credentials() {
    let web = MockHttp::default();
    let keys =
        "<Credentials><AccessKeyId>assumed</AccessKeyId><SecretAccessKey>s</SecretAccessKey></Credentials>";
    let xml = format!("<AssumeRoleResponse><AssumeRoleResult>{keys}</AssumeRoleResult></AssumeRoleResponse>");
    web.on(&format!("POST {STS}"), (200, "text/xml", xml));
    web.on_json(
        "GET https://portal.sso.eu-west-1.amazonaws.com/federation/credentials?account_id=123&role_name=Dev",
        &json!({"roleCredentials": {"accessKeyId": "federated", "secretAccessKey": "s"}}),
    );
    let files = json!({
        "/h/.aws/config": CONFIG.replace('\n', "\r\n"),
        "/h/.aws/credentials": "[overridden]\naws_access_key_id = credentials\naws_secret_access_key = s",
        "/h/.aws/sso/cache/ee0bfd2552fbd840c02cc48b6e823320543c450f.json": r#"{"accessToken": "t"}"#,
        "helper --json": r#"{"Version": 1, "AccessKeyId": "printed", "SecretAccessKey": "s"}"#,
    });
    let login = async |profile: &str| {
        bearer(&web, &AwsLogin::default(), &json!({"HOME": "/h", "AWS_PROFILE": profile}), &files).await
    };
    for (profile, key) in [
        ("", "static"),
        ("overridden", "credentials"),
        ("process", "printed"),
        ("sso", "federated"),
        ("role", "assumed"),
    ] {
        assert_eq!(signed_by(&login(profile).await.unwrap()).0, key);
    }
    let assume = web.asked().pop().unwrap();
    assert_eq!(
        assume.body,
        "Action=AssumeRole&Version=2011-06-15&RoleArn=deploy&RoleSessionName=praetor&ExternalId=shop"
    );
    assert!(assume.headers.iter().any(|(_, value)| value.contains("Credential=printed/")));
    for (profile, error) in [
        ("loop", "source_profile forms a loop"),
        ("mfa", "mfa_serial is not supported"),
        ("broken", "credential_process failed"),
        ("typo", "no profile \"typo\""),
    ] {
        let why = login(profile).await.unwrap_err();
        assert!(why.contains(error), "{why}");
    }
    assert!(web.asked().is_empty(), "a broken profile does not fall back to the instance's role");
}
