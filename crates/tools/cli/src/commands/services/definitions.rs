//! Services out of configuration files.

use super::register::{Registration, has_port};
use crate::commands::{Context, Failure};
use config::{
    load::read_paths,
    origin::{Origin, located},
    parse_service_file,
};
use types::definition::ServiceDefinition;

/// The services that the files in the arguments define, in order. Nothing is answered if one of them cannot be read.
pub(super) fn services_in_files(session: &mut Context<'_, '_>) -> Result<Vec<Registration>, Failure> {
    let error = |e: String| Failure::new(format!("Error: {e}"));
    let paths = &session.flags.args;
    let (texts, mut warnings) = read_paths(paths, None).map_err(|e| error(e.to_string()))?;
    let mut out = Vec::new();
    for file in texts {
        let found = parse_service_file(&file.name, &file.text, file.format)
            .map_err(|e| error(format!("failed to parse {}: {e}", file.name)))?;
        warnings.extend(found.warnings);
        // A directory may also hold the agent's other files.
        if found.services.is_empty() && paths.len() > 1 && paths.contains(&file.name) {
            warnings.push(format!("{} defines no service", file.name));
        }
        for (service, origin) in found.services {
            out.push(registration(&service, origin)?);
        }
    }
    for warning in warnings {
        session.io.warn(format!("Warning: {warning}"));
    }
    if out.is_empty() {
        let example = r#"service { name = "web" port = 8080 }"#;
        return Err(error(format!(
            "no service is defined in {}; write a block such as {example}",
            paths.join(", ")
        )));
    }
    Ok(out)
}

fn registration(service: &ServiceDefinition, origin: Option<Origin>) -> Result<Registration, Failure> {
    if has_port(&service.address) {
        let text = format!(
            "Invalid Service address for service '{}'. Use port field instead: address should not contain port",
            service.name
        );
        return Err(Failure::new(located(text, origin.as_ref())));
    }
    let mut body = Vec::new();
    api::encode::service_definition(&mut body, service);
    Ok(Registration { name: service.name.to_string(), id: service.id.to_string(), body, origin })
}
