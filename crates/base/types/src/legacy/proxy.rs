//! Formats 1 to 3 store a sidecar's `LocalServicePorts` and an upstream's `DestinationPort` under reserved keys of their `Config`.
//!
//! Agents of formats 1 and 2 return these keys in API responses, so clients may write them back.

use crate::{
    Opaque, Str,
    codec::{CodecError, Packed},
    record::{ServicePort, ServiceProxy, Upstream},
    validate::{self, Violation},
};
use serde_json::{Value as Json, json};

const LOCAL_PORTS_KEY: &str = "praetor_local_service_ports";
const DESTINATION_PORT_KEY: &str = "praetor_destination_port";

fn with(config: Option<&Opaque>, key: &str, value: Json) -> Opaque {
    let mut fields = match config.map(Opaque::to_json) {
        Some(Json::Object(fields)) => fields,
        _ => serde_json::Map::new(),
    };
    fields.insert(key.to_owned(), value);
    Opaque::from_json(&fields.into())
}

/// The value of `key`, and the rest of `config`.
fn without(config: Option<&Opaque>, key: &str) -> Option<(Json, Option<Opaque>)> {
    let Json::Object(mut fields) = config.filter(|config| config.as_json_text().contains(key))?.to_json()
    else {
        return None;
    };
    let value = fields.get(key)?.clone();
    fields.retain(|other, _| other != key);
    Some((value, (!fields.is_empty()).then(|| Opaque::from_json(&fields.into()))))
}

/// Returns the key that is reserved for named ports, if a proxy's `Config` contains it.
pub fn reserved_key(config: Option<&Opaque>) -> Option<&'static str> {
    without(config, LOCAL_PORTS_KEY).map(|_| LOCAL_PORTS_KEY)
}

/// Returns a proxy's `Config` with its named ports packed in, if it has any.
pub fn config_with_ports(proxy: &ServiceProxy) -> Option<Opaque> {
    let ports = proxy.local_ports.iter().map(|p| json!([p.name.as_str(), p.port, p.default]));
    (!proxy.local_ports.is_empty()).then(|| with(proxy.config.as_ref(), LOCAL_PORTS_KEY, ports.collect()))
}

/// Removes the ports from a proxy's `Config`, and returns them.
///
/// # Errors
/// The ports are invalid. `config` is unchanged.
pub(crate) fn take_ports(config: &mut Option<Opaque>) -> Result<Vec<ServicePort>, Violation> {
    let Some((value, rest)) = without(config.as_ref(), LOCAL_PORTS_KEY) else { return Ok(Vec::new()) };
    let invalid = |why: &dyn std::fmt::Display| {
        Violation::LocalServicePorts(format!("Config.{LOCAL_PORTS_KEY}: {why}").into())
    };
    let listed: Vec<(Str, i64, bool)> = serde_json::from_value(value).map_err(|e| invalid(&e))?;
    let ports: Vec<_> =
        listed.into_iter().map(|(name, port, default)| ServicePort { name, port, default }).collect();
    validate::ports(&ports).map_err(|e| invalid(&e))?;
    *config = rest;
    Ok(ports)
}

/// Removes the port from an upstream's `Config`, and returns it.
pub(crate) fn take_destination_port(config: &mut Option<Opaque>) -> Str {
    let Some((value, rest)) = without(config.as_ref(), DESTINATION_PORT_KEY) else { return Str::default() };
    *config = rest;
    if let Json::String(name) = value { name.into() } else { value.to_string().into() }
}

impl Packed for ServiceProxy {
    fn packed(&self) -> Option<Self> {
        Some(Self { config: Some(config_with_ports(self)?), ..self.clone() })
    }

    fn unpack(&mut self) -> Result<(), CodecError> {
        // If the reserved key does not hold valid ports, leave it in `Config`. Format 3 writes only valid ports, so the value must be user
        // data from format 1 or 2.
        if let Ok(ports) = take_ports(&mut self.config) {
            self.local_ports = ports.into();
        }
        Ok(())
    }
}

impl Packed for Upstream {
    fn packed(&self) -> Option<Self> {
        let port = Some(self.destination_port.as_str()).filter(|port| !port.is_empty())?;
        Some(Self {
            config: Some(with(self.config.as_ref(), DESTINATION_PORT_KEY, port.into())),
            ..self.clone()
        })
    }

    fn unpack(&mut self) -> Result<(), CodecError> {
        self.destination_port = take_destination_port(&mut self.config);
        Ok(())
    }
}
