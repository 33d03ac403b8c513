//! GatewayClasses and their parameters.

use super::{
    changes::Change,
    features,
    keys::{CONSUL_GROUP, Key, Kind, MANAGED_LABEL},
    manifest::{DIGEST_ANNOTATION, digest},
    object::Object,
    release::{RELEASE_ANNOTATION, Release},
    snapshot::Snapshot,
    spec::{
        class::{ClassSpec, Config},
        gateway::GatewaySpec,
        meta::Reference,
        status::Feature,
    },
    status::{Condition, Problem, Statuses},
};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The `controllerName` of the GatewayClasses that this controller serves.
pub const CONTROLLER: &str = "consul.hashicorp.com/gateway-controller";

const MANAGED_CLASS: &str = "consul";
const MANAGED_CONFIG: &str = "consul-api-gateway";

/// Enables detection of misdirected requests. Off by default: a load balancer may send no SNI, or the same SNI for all hosts.
const DETECT_MISDIRECTED: &str = "api-gateway.consul.hashicorp.com/detect-misdirected-requests";
const INVALID: &str = "InvalidParameters";

/// A GatewayClass with our controller name.
pub(super) enum Class {
    Ours(Result<Box<Config>, Problem>),
    OfAnotherRelease,
    /// The class or its parameters cannot be decoded. Its Gateways are left unchanged.
    Malformed,
}

impl Class {
    fn with(config: Result<Box<Config>, Problem>) -> Self {
        if config.as_ref().is_err_and(|problem| problem.is_malformed) {
            Self::Malformed
        } else {
            Self::Ours(config)
        }
    }
}

pub(super) type Classes<'a> = BTreeMap<&'a str, Class>;

fn managed_class() -> Value {
    json!({
        "metadata": { "name": MANAGED_CLASS, "labels": { MANAGED_LABEL: "true" } },
        "spec": {
            "controllerName": CONTROLLER,
            "parametersRef": { "group": CONSUL_GROUP, "kind": "GatewayClassConfig", "name": MANAGED_CONFIG },
        },
    })
}

/// Creates the chart-managed GatewayClass and its parameters, and updates the parameters when the chart's values change.
pub(super) fn managed_objects(release: &Release, snapshot: &Snapshot) -> Vec<Change> {
    let mut changes = Vec::new();
    if !snapshot.served.contains(&Kind::GatewayClass) {
        return changes;
    }
    let digest = digest(&release.managed_spec);
    let config = json!({
        "metadata": {
            "name": MANAGED_CONFIG,
            "labels": { MANAGED_LABEL: "true" },
            "annotations": { RELEASE_ANNOTATION: release.name, DIGEST_ANNOTATION: digest },
        },
        "spec": release.managed_spec,
    });
    let key = Key::new(Kind::GatewayClassConfig, "", MANAGED_CONFIG);
    match snapshot.objects.get(&key).map(|found| &found.metadata) {
        None if snapshot.served.contains(&key.kind) => changes.push(Change::Create(key, config)),
        Some(found)
            if found.annotation(RELEASE_ANNOTATION) == Some(&release.name)
                && found.annotation(DIGEST_ANNOTATION) != Some(&digest) =>
        {
            changes.push(Change::Update(key, config));
        }
        _ => {}
    }
    let key = Key::new(Kind::GatewayClass, "", MANAGED_CLASS);
    if !snapshot.objects.contains_key(&key) {
        changes.push(Change::Create(key, managed_class()));
    }
    changes
}

/// Resolves every GatewayClass and sets its status. If the chart-managed class or config is missing, it is treated as present, so that its
/// gateways keep running while it is recreated.
pub(super) fn resolve<'a>(
    release: &Release,
    snapshot: &'a Snapshot,
    statuses: &mut Statuses<'_>,
) -> Classes<'a> {
    let mut classes = Classes::new();
    if !snapshot.objects.contains_key(&Key::new(Kind::GatewayClass, "", MANAGED_CLASS)) {
        classes.insert(MANAGED_CLASS, Class::with(config(release, snapshot, MANAGED_CONFIG)));
    }
    for object in snapshot.all(Kind::GatewayClass) {
        let spec = object.content::<ClassSpec>();
        let controller = spec.map_or_else(
            |malformed| malformed.links.controller_name.as_ref(),
            |spec| Some(&spec.controller_name),
        );
        let class = match controller {
            None => Class::Malformed,
            Some(name) if name != CONTROLLER => continue,
            Some(_)
                if object
                    .metadata
                    .annotation(RELEASE_ANNOTATION)
                    .is_some_and(|name| name != release.name) =>
            {
                Class::OfAnotherRelease
            }
            Some(_) => {
                let spec = spec.map_err(|malformed| Problem::malformed(INVALID, &malformed.message));
                let config =
                    spec.and_then(|spec| parameters(release, snapshot, spec.parameters_ref.as_ref()));
                let config = config.map(|mut config| {
                    config.detects_misdirected_requests =
                        object.metadata.annotation(DETECT_MISDIRECTED) == Some("true");
                    config
                });
                report(snapshot, object, config.as_deref(), statuses);
                Class::with(config)
            }
        };
        classes.insert(&object.key.name, class);
    }
    classes
}

fn report(
    snapshot: &Snapshot,
    class: &Object,
    config: Result<&Config, &Problem>,
    statuses: &mut Statuses<'_>,
) {
    let invalid =
        class.metadata.annotation(DETECT_MISDIRECTED).filter(|value| value.parse::<bool>().is_err());
    let ignored = invalid
        .map(|_| Problem::new("Accepted", format!("{DETECT_MISDIRECTED} is ignored: use true or false")));
    let mut status = statuses.with_conditions(class, &[Condition::accepted(config.err(), ignored.as_ref())]);
    // Set `supportedFeatures` only if ListenerSets are served. Earlier Gateway API releases drop the field or give it another type.
    if snapshot.served.contains(&Kind::ListenerSet) {
        let names = features::supported(config.is_ok_and(|config| config.detects_misdirected_requests));
        status.supported_features =
            Some(names.iter().map(|name| Feature { name: (*name).to_owned() }).collect());
    }
    statuses.set(class, status);
}

/// Whether the route and policy status items that refer to this Gateway must be left unchanged. True if the Gateway or its class is
/// malformed, or if another Helm release serves the Gateway.
pub(super) fn is_left_alone(snapshot: &Snapshot, classes: &Classes<'_>, gateway: &Key) -> bool {
    snapshot.get(gateway).is_some_and(|object| match object.content::<GatewaySpec>() {
        Ok(spec) => matches!(
            classes.get(spec.gateway_class_name.as_str()),
            Some(Class::OfAnotherRelease | Class::Malformed)
        ),
        Err(_) => true,
    })
}

/// Returns the keys of the named class and its parameters. Chart-managed objects are omitted, because they always count as present.
pub(super) fn sources(snapshot: &Snapshot, name: &str) -> impl Iterator<Item = Key> {
    let class = Key::new(Kind::GatewayClass, "", name);
    let reference =
        snapshot.get(&class).and_then(|class| class.content::<ClassSpec>().ok()?.parameters_ref.as_ref());
    let config = Key::new(Kind::GatewayClassConfig, "", reference.map_or("", |reference| &reference.name));
    [(class, MANAGED_CLASS), (config, MANAGED_CONFIG)]
        .into_iter()
        .filter_map(|(key, managed)| (key.name != managed).then_some(key))
}

fn parameters(
    release: &Release,
    snapshot: &Snapshot,
    reference: Option<&Reference>,
) -> Result<Box<Config>, Problem> {
    let Some(reference) = reference else { return Ok(Box::default()) };
    if !reference.is(Kind::GatewayClassConfig, Kind::GatewayClassConfig) {
        let message = format!("parametersRef must name a GatewayClassConfig of group {CONSUL_GROUP}");
        return Err(Problem::new(INVALID, message));
    }
    config(release, snapshot, &reference.name)
}

fn config(release: &Release, snapshot: &Snapshot, name: &str) -> Result<Box<Config>, Problem> {
    let key = Key::new(Kind::GatewayClassConfig, "", name);
    let config = match snapshot.get(&key) {
        None if name == MANAGED_CONFIG => &release.managed_config,
        _ => snapshot.require(&key, INVALID)?,
    };
    config.check().map_err(|why| Problem::new(INVALID, format!("{key}: {why}")))?;
    Ok(Box::new(config.clone()))
}
