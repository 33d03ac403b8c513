//! Random intentions, compared with the model wherever they are enforced or reported. `PRAETOR_SEED` replays a run,
//! and `PRAETOR_ROUNDS` makes it longer.

#![allow(clippy::print_stdout, reason = "a test prints its seed")]

use super::{
    model::{CALLERS, PROVIDERS},
    *,
};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;

const ROUNDS: usize = 8;
/// The number of requests per caller and round.
const REQUESTS: usize = 12;

#[test]
fn decisions_match_the_model_with_default_allow() -> Result<()> {
    seeded("", true)
}

#[test]
fn decisions_match_the_model_with_default_deny() -> Result<()> {
    seeded("acl { default_policy = \"deny\" }", false)
}

fn seeded(config: &str, default: bool) -> Result<()> {
    let envoy = envoy()?;
    let seed = harness::seed();
    run(start(envoy, config)?, default, &mut ChaCha8Rng::seed_from_u64(seed))
        .with_context(|| format!("replay with PRAETOR_SEED={seed}"))
}

fn run(mut mesh: Mesh, default: bool, random: &mut ChaCha8Rng) -> Result<()> {
    mesh.put("/v1/partition", &json!({ "Name": "far" }))?;
    for name in PROVIDERS {
        mesh.config(provider(name, &json!({ "Local": { "JWKS": STANDARD.encode(key_set(name)) } })))?;
    }
    let (http, tcp) = (behind_envoy(&mut mesh, "api")?, behind_envoy(&mut mesh, "db")?);
    let built_in = register(&mesh, "api-2", "api")?;
    let admin = free_ports(1)?[0];
    mesh.built_in_of("shop", "api-2", &["-sidecar-for", "api-2", "-admin-bind", &local(admin).to_string()])?;
    let callers =
        CALLERS.map(|service| Caller::new(&mesh, service)).into_iter().collect::<Result<Vec<_>>>()?;
    let rounds = std::env::var("PRAETOR_ROUNDS").map_or(Ok(ROUNDS), |rounds| rounds.parse())?;
    for round in 0..rounds {
        let [any, db, mut api] = ["*", "db", "api"].map(|name| model::entry(random, name, name == "api"));
        // Add marker sources named after this round, to detect when Envoy has the update. One allows and one denies, because Envoy's rules
        // omit a source whose action equals the default policy.
        let marker = format!("round-{round}-");
        let markers =
            ["allow", "deny"].map(|action| json!({ "Name": format!("{marker}{action}"), "Action": action }));
        api["Sources"].as_array_mut().context("no sources")?.extend(markers);
        [&any, &db, &api].into_iter().try_for_each(|entry| mesh.config(entry.clone()))?;
        applied(&mesh, &marker)?;
        mesh.until(&marker, || get(admin, "/config_dump", "x").1.contains(&marker), |found| *found)?;
        for caller in &callers {
            let service = caller.service;
            for request in (0..REQUESTS).map(|_| model::request(random)) {
                let expected =
                    if model::allows([&api, &any], default, service, Some(&request)) { 200 } else { 403 };
                let status = [caller.send(http, &request)?, caller.send(built_in, &request)?];
                ensure!(
                    status == [expected; 2],
                    "round {round}: {status:?} from Envoy and the built-in proxy, expected {expected}, for {service:?} {request:?}\n{api}\n{any}"
                );
            }
            for (name, entry, port) in [("db", &db, Some(tcp)), ("api", &api, None)] {
                let expected = model::allows([entry, &any], default, service, None);
                let what =
                    format!("round {round}: {service:?} may connect to {name}: {expected}\n{entry}\n{any}\n");
                let answers = reported(&mesh, service, name)?;
                ensure!(answers == [expected; 2], "{what}check and authorize say {answers:?}");
                let Some(port) = port else { continue };
                mesh.until(
                    &what,
                    || caller.send(port, &plain("/", None)),
                    |status| status.is_ok() == expected,
                )
                .map(drop)?;
            }
        }
    }
    let stats = get(mesh.admins[0], "/stats?filter=deprecated_feature_use", "x").1;
    ensure!(stats.contains("runtime.deprecated_feature_use: 0"), "{}", mesh.log("api"));
    Ok(())
}

/// The decisions of the check and authorize endpoints.
fn reported(mesh: &Mesh, [partition, namespace, name]: Service, target: &str) -> Result<[Value; 2]> {
    let source = format!("{partition}/{namespace}/{}", encode_component(name));
    let check =
        read(mesh, &format!("/v1/connect/intentions/check?source={source}&destination=shop/{target}"))?;
    let roots = read(mesh, "/v1/connect/ca/roots")?;
    let trust_domain = roots["TrustDomain"].as_str().unwrap_or_default();
    let partition = if partition == "default" { String::new() } else { format!("/ap/{partition}") };
    let uri =
        format!("spiffe://{trust_domain}{partition}/ns/{namespace}/dc/dc1/svc/{}", encode_component(name));
    let body = json!({ "Target": target, "ClientCertURI": uri }).to_string();
    let answer = call(mesh.http, "POST", "/v1/agent/connect/authorize?ns=shop", &body, "").body;
    let answer: Value = serde_json::from_str(&answer).context(answer)?;
    Ok([check["Allowed"].clone(), answer["Authorized"].clone()])
}
