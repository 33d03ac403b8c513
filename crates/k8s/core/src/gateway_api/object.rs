//! A Kubernetes object, decoded once when its watch delivers it.

use super::{
    decode::{DecodeError, decode, or_none},
    keys::{Key, Kind},
    spec::{
        built_in::{ConfigMap, Deployment, Secret, Service},
        class::{ClassSpec, Config},
        gateway::{GatewaySpec, ListenerSetSpec},
        meta::{Metadata, Reference},
        policy::{
            Authentication, BackendTlsPolicy, GatewayPolicy, Grant, RoutePolicyFilter, RouteRetryFilter,
            RouteTimeoutFilter,
        },
        route::{MeshService, RouteSpec},
        status::Status,
    },
};
use crate::resources::shape::Shape;
use serde::{
    Deserialize,
    de::{DeserializeOwned, Error as _},
};
use serde_json::{Value, json};
use std::fmt;

/// A decoded object. Fields that planning does not read are dropped, to save memory and avoid needless reconciliation.
#[derive(PartialEq)]
pub struct Object {
    /// The object's kind, namespace and name.
    pub key: Key,
    pub(super) api_version: String,
    pub(super) metadata: Metadata,
    pub(super) status: Status,
    body: Result<Body, Box<Malformed>>,
    /// The object's full JSON, kept only for objects that a Gateway owns, to detect drift in any field that the controller applied.
    pub(super) manifest: Option<Value>,
}

/// Prints only the key, because the object may be a Secret.
impl fmt::Debug for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.key)
    }
}

/// The information that remains about an object that cannot be decoded.
#[derive(PartialEq)]
pub(super) struct Malformed {
    /// The error message, which names the object and the field.
    pub(super) message: String,
    pub(super) links: Links,
}

/// An object's references to other objects. A malformed reference is `None`.
#[derive(Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Links {
    #[serde(deserialize_with = "or_none")]
    pub(super) controller_name: Option<String>,
    #[serde(deserialize_with = "or_none")]
    pub(super) gateway_class_name: Option<String>,
    #[serde(deserialize_with = "or_none")]
    pub(super) parent_ref: Option<Reference>,
    #[serde(deserialize_with = "or_none")]
    pub(super) parent_refs: Option<Vec<Reference>>,
    #[serde(deserialize_with = "or_none")]
    pub(super) target_ref: Option<Reference>,
    #[serde(deserialize_with = "or_none")]
    pub(super) target_refs: Option<Vec<Reference>>,
}

pub(super) trait Content {
    fn of(body: &Body) -> Option<&Self>;
}

macro_rules! bodies {
    ($($($kind:ident)|+ => $content:ident by $decode:ident,)*) => {
        #[derive(PartialEq)]
        pub(super) enum Body {
            OnlyMetadata,
            $($content(Box<$content>),)*
        }

        impl Body {
            fn decode(kind: Kind, object: &Value) -> Result<Self, DecodeError> {
                match kind {
                    Kind::Namespace | Kind::ServiceAccount => Ok(Self::OnlyMetadata),
                    $($(Kind::$kind)|+ => Ok(Self::$content(Box::new($decode(object)?))),)*
                }
            }
        }

        $(impl Content for $content {
            fn of(body: &Body) -> Option<&Self> {
                if let Body::$content(content) = body { Some(content) } else { None }
            }
        })*
    };
}

bodies! {
    Secret => Secret by decode,
    ConfigMap => ConfigMap by decode,
    Service => Service by decode,
    Deployment => Deployment by decode,
    GatewayClassConfig => Config by spec,
    GatewayPolicy => GatewayPolicy by gateway_policy,
    MeshService => MeshService by spec,
    RouteAuthFilter => Authentication by spec,
    RoutePolicyFilter => RoutePolicyFilter by policy_filter,
    RouteRetryFilter => RouteRetryFilter by spec,
    RouteTimeoutFilter => RouteTimeoutFilter by spec,
    GatewayClass => ClassSpec by spec,
    Gateway => GatewaySpec by spec,
    ListenerSet => ListenerSetSpec by spec,
    HTTPRoute | GRPCRoute | TCPRoute | TLSRoute => RouteSpec by spec,
    BackendTLSPolicy => BackendTlsPolicy by spec,
    ReferenceGrant => Grant by spec,
}

fn optional_spec<T: DeserializeOwned>(object: &Value) -> Result<Option<T>, DecodeError> {
    #[derive(Deserialize)]
    struct WithSpec<T> {
        spec: Option<T>,
    }
    Ok(decode::<WithSpec<T>>(object)?.spec)
}

/// Decodes `spec`, treating a missing one as empty.
fn spec<T: DeserializeOwned>(object: &Value) -> Result<T, DecodeError> {
    optional_spec(object)?.map_or_else(|| decode(&json!({})), Ok)
}

/// Decodes a GatewayPolicy. The CRD allows one without a `spec`, which then has no target and no requirements.
fn gateway_policy(object: &Value) -> Result<GatewayPolicy, DecodeError> {
    let Some(policy) = optional_spec::<GatewayPolicy>(object)? else { return Ok(GatewayPolicy::default()) };
    match policy.target_ref.kind {
        Some(_) => Ok(policy),
        None => Err(DecodeError::custom("spec.targetRef.kind is required")),
    }
}

/// Decodes a RoutePolicyFilter. It is checked against its schema first, because the config entry decoder would coerce wrong types.
fn policy_filter(object: &Value) -> Result<RoutePolicyFilter, DecodeError> {
    let no_partition = |path: &str, record: &Value| match record["partition"].as_str() {
        None | Some("") => Ok(()),
        Some(_) => Err(format!("{path}.partition is not supported")),
    };
    Shape::route_policy_filter().check("spec", &spec(object)?, &no_partition).map_err(DecodeError::custom)?;
    spec(object)
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Envelope {
    api_version: String,
    metadata: Metadata,
    /// A malformed status is treated as absent and overwritten.
    #[serde(deserialize_with = "or_none")]
    status: Option<Status>,
}

impl Object {
    /// Decodes an object. Never fails: a malformed object is kept with its error, which the plan reports.
    pub fn decode(key: Key, object: Value) -> Self {
        let (envelope, body) = match decode::<Envelope>(&object) {
            Ok(envelope) => (envelope, Body::decode(key.kind, &object)),
            Err(error) => (Envelope::default(), Err(error)),
        };
        let body = body.map_err(|error| {
            Box::new(Malformed {
                message: format!("{key}: {error}"),
                links: spec(&object).unwrap_or_default(),
            })
        });
        let is_a_gateways = Kind::OWNED.contains(&key.kind)
            && envelope.metadata.owner_references.iter().any(|owner| owner.kind == "Gateway");
        let metadata = match key.kind {
            Kind::Namespace => Metadata { labels: envelope.metadata.labels, ..Metadata::default() },
            Kind::ConfigMap | Kind::Service | Kind::Secret if !is_a_gateways => Metadata::default(),
            _ => envelope.metadata,
        };
        let status = envelope.status.filter(|_| key.kind.is_custom()).unwrap_or_default();
        Self {
            key,
            api_version: envelope.api_version,
            metadata,
            status,
            body,
            manifest: is_a_gateways.then_some(object),
        }
    }

    /// Returns the decoding error, if the object is malformed.
    pub fn error(&self) -> Option<&str> {
        self.body.as_ref().err().map(|malformed| malformed.message.as_str())
    }

    /// Returns the decoded content. `T` must match the object's kind.
    pub(super) fn content<T: Content>(&self) -> Result<&T, &Malformed> {
        match &self.body {
            Ok(body) => Ok(T::of(body).expect("the object was looked up by its kind")),
            Err(malformed) => Err(malformed),
        }
    }
}
