use super::*;
use crate::{Provider, check_provider};
use serde_json::json;

/// A complete configuration except for the login, merged with `more`.
fn config(more: Value) -> Opaque {
    let mut map = object(json!({ "address": "https://vault:8200/", "root_pki_path": "root/" })).unwrap();
    map.insert("intermediate_pki_path".into(), "/mesh/dc1".into());
    map.extend(object(more).unwrap());
    Opaque::from_json(&Value::Object(map))
}

fn given(more: Value) -> Result<Provider, String> {
    Provider::given(VAULT, &config(more), None, true).map_err(|e| e.to_string())
}

fn method(kind: &str, params: Value) -> Value {
    json!({ "auth_method": [{ "type": kind, "params": params }] })
}

#[test]
fn both_spellings_give_the_same_settings() {
    let snake = given(json!({
        "token": "t", "namespace": "a", "root_pki_namespace": "b/", "ca_file": "f", "ca_path": "p", "cert_file": "c",
        "key_file": "k", "tls_server_name": "n", "tls_skip_verify": "true", "leaf_cert_ttl": "2h",
    }))
    .unwrap();
    let mut shown = snake.config.config.as_ref().unwrap().to_json();
    assert_eq!((&shown["TLSServerName"], &shown["LeafCertTTL"]), (&json!("n"), &json!("2h")));
    shown["Token"] = "t".into();
    let camel = Provider::given(VAULT, &Opaque::from_json(&shown), None, true).unwrap();
    assert_eq!((&camel.config, &camel.vault, camel.warnings.len()), (&snake.config, &snake.vault, 0));
    let vault = camel.vault.unwrap();
    assert_eq!((vault.server.address.as_str(), vault.server.tls_skip_verify), ("https://vault:8200", true));
    assert_eq!(vault.root, Some(VaultMount { namespace: "b".into(), path: "root".into() }));
    assert_eq!(vault.intermediate, VaultMount { namespace: "a".into(), path: "mesh/dc1".into() });
}

#[test]
fn a_secret_is_never_shown_and_follows_no_new_destination() {
    for login in [
        json!({ "token": "SECRET", "tokn": "SECRET" }),
        method("approle", json!({ "role_id": "r", "secret_id": "SECRET", "secret": "SECRET" })),
        method("jwt", json!({ "role": "r", "jwt": "SECRET", "password": "SECRET" })),
        method("kubernetes", json!({ "role": "r", "JWT": "SECRET", "path": "SECRET" })),
    ] {
        let first = given(login).unwrap();
        assert!(!format!("{first:?}").contains("SECRET") && first.warnings.len() == 1, "{first:?}");
        let state = first.vault.as_ref().unwrap().state("intermediate");
        assert_eq!(state.root_pem, "intermediate");
        assert_eq!(Provider::stored(&first.config, &state).unwrap().vault, first.vault);
        let keeps = |key: &str, value: Value| {
            let mut shown = first.config.config.as_ref().unwrap().to_json();
            shown[key] = value;
            let next =
                Provider::given(VAULT, &Opaque::from_json(&shown), Some((&first.config, &state)), true);
            next.is_ok_and(|next| next.vault.unwrap().state("").vault_credential.expose() == "SECRET")
        };
        assert!(keeps("LeafCertTTL", json!("5h")) && keeps("RootPKIPath", json!("other")));
        assert!(keeps("Token", json!("hidden")));
        for key in ["Address", "Namespace", "CAFile", "CAPath", "TLSServerName"] {
            assert!(!keeps(key, json!("https://other")), "{key}");
        }
        assert!(!keeps("TLSSkipVerify", json!(true)));
        let moved = json!({ "Type": "jwt", "MountPath": "other", "Params": { "role": "r" } });
        assert!(!keeps("AuthMethod", moved));
    }
    let (built_in, _) = crate::given_config("", "consul", &config(json!({ "token": "SECRET" }))).unwrap();
    assert!(!format!("{built_in:?}").contains("SECRET"));
}

/// Settings must be returned exactly as sent, because Terraform plans a change for any difference.
#[test]
fn settings_come_back_as_they_were_sent() {
    let vault = json!({
        "Address": "https://vault:8200/", "RootPKIPath": "root/", "IntermediatePKIPath": "dc1", "Namespace": "", "Token": "",
        "AuthMethod": { "Type": "kubernetes", "MountPath": "", "Params": { "role": "r", "token_path": "" } },
    });
    let provider = Provider::given(VAULT, &Opaque::from_json(&vault), None, true).unwrap();
    assert_eq!(provider.config.config.unwrap().to_json(), vault);
}

#[test]
fn credentials_may_be_in_files() {
    let login = |kind, params| given(method(kind, params)).unwrap().vault.unwrap().login;
    let file = |path: &str| Credential::File(path.into());
    assert_eq!(
        login("approle", json!({ "role_id_file_path": "r", "secret_id_file_path": "s" })),
        VaultLogin::AppRole { mount: "approle".into(), role_id: file("r"), secret_id: Some(file("s")) }
    );
    assert_eq!(
        login("kubernetes", json!({ "role": "r" })),
        VaultLogin::Jwt { mount: "kubernetes".into(), role: "r".into(), jwt: file(SERVICE_ACCOUNT_TOKEN) }
    );
}

#[test]
fn bad_settings_are_refused_by_name() {
    for (more, why) in [
        (json!({}), "must provide a Vault token or configure"),
        (json!({ "token": "hidden" }), "must provide a Vault token or configure"),
        (json!({ "token": "t", "auth_method": { "type": "jwt" } }), "but not both"),
        (json!({ "token": 5 }), "Token must be a string"),
        (json!({ "auth_method": "jwt" }), "AuthMethod must be an object"),
        (json!({ "auth_method": [{ "type": "jwt" }, { "type": "jwt" }] }), "AuthMethod must be an object"),
        (method("aws", json!({ "role": "r" })), "auth method \"aws\" is not supported"),
        (method("approle", json!({})), "needs role_id or role_id_file_path"),
        (method("kubernetes", json!({})), "needs role"),
        (method("jwt", json!({ "jwt": "j", "path": "p" })), "both jwt and path"),
        (json!({ "token": "t", "address": " " }), "must provide a Vault address"),
        (json!({ "token": "t", "address": "vault:8200" }), "Address must have the form"),
        (json!({ "token": "t", "address": "https://u:SECRET@vault" }), "Address must have the form"),
        (json!({ "token": "t", "root_pki_path": "" }), "RootPKIPath"),
        (json!({ "token": "t", "root_pki_path": "a/../sys" }), "RootPKIPath is not a valid Vault path"),
        (json!({ "token": "t", "root_pki_path": "a%2f" }), "RootPKIPath is not a valid Vault path"),
        (json!({ "token": "t", "root_pki_path": "a b" }), "RootPKIPath is not a valid Vault path"),
        (json!({ "token": "t", "root_pki_path": "mesh/dc1" }), "must be different mounts"),
        (json!({ "token": "t", "cert_file": "c" }), "CertFile and KeyFile"),
        (json!({ "token": "t", "private_key_bits": 521 }), "256 or 384 bits"),
        (json!({ "token": "t", "leaf_cert_ttl": "1m" }), "leaf cert TTL"),
    ] {
        let error = given(more).unwrap_err();
        assert!(error.contains(why) && !error.contains("SECRET"), "{error}");
    }
    let secondary = object(config(json!({ "token": "t", "root_pki_path": null })).to_json()).unwrap();
    assert!(check_provider(VAULT, &secondary, false).is_ok());
    assert!(check_provider("aws-pca", &Map::new(), true).unwrap_err().to_string().contains("aws-pca"));
}

#[test]
fn an_empty_auth_method_leaves_the_token_in_use() {
    let login = |more| given(more).unwrap().vault.unwrap().login;
    assert_eq!(login(json!({ "token": "t", "auth_method": [{}] })), login(json!({ "token": "t" })));
}

#[test]
fn the_initial_provider_is_vault_only_if_it_is_named() {
    let vault = Provider::initial(VAULT, Some(&config(json!({ "token": "t" }))), true).unwrap();
    assert!(vault.vault.is_some() && Provider::initial("consul", None, true).unwrap().vault.is_none());
}

#[test]
fn an_import_keeps_the_credential_and_the_intermediate_that_signs() {
    let certs = [include_str!("../signature/p521.pem"), include_str!("../signature/other-p521.pem")];
    let root = CaRoot {
        active: true,
        signing_key_id: CaCert::read(certs[0]).unwrap().key_id().into(),
        intermediate_certs: certs.map(Str::new).into(),
        ..CaRoot::default()
    };
    let (config, state) = import_vault("id", &config(json!({ "token": "SECRET" })), &[root]);
    assert_eq!((config.cluster_id.as_str(), config.provider.as_str()), ("id", VAULT));
    assert_eq!((state.vault_credential.expose(), state.root_pem.as_str()), ("SECRET", certs[0]));
}

#[test]
fn an_unsupported_login_is_imported_without_its_secrets() {
    let (config, state) = import_vault("id", &config(method("aws", json!({ "secret_key": "SECRET" }))), &[]);
    assert!(!format!("{config:?}").contains("SECRET") && state.vault_credential.is_empty());
    assert!(VaultSettings::of(&config, &state).unwrap_err().to_string().contains("\"aws\""));
}

#[test]
fn keeping_the_secret_id_file_comes_back_without_a_warning() {
    for (remove, warnings) in [(false, 0), (true, 1)] {
        let params = json!({ "role_id": "r", "secret_id_file_path": "/s", "remove_secret_id_file_after_reading": remove });
        let provider = given(method("approle", params)).unwrap();
        let shown = provider.config.config.unwrap().to_json()["AuthMethod"]["Params"].take();
        assert_eq!((shown.as_object().unwrap().len(), provider.warnings.len()), (3 - warnings, warnings));
    }
}

#[test]
fn a_curve_that_the_built_in_provider_lacks_is_a_warning() {
    for (bits, warnings) in [(384, 0), (521, 1)] {
        let settings = object(json!({ "private_key_type": "ec", "private_key_bits": bits })).unwrap();
        assert_eq!(check_provider("", &settings, true).unwrap().len(), warnings);
    }
}
