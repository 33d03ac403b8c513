//! Builds the `api-gateway` entry and the certificate entries of a Gateway.

use super::{
    certificates::Certificate, changes::Desired, entry, gateway::Gateway, keys::EntryKey,
    listeners::Listener, pod, policies, spec::gateway::Protocol,
};
use std::collections::BTreeMap;
use types::entry::{ApiGateway, ApiGatewayListener, ApiGatewayTls, EntryBody, EntryKind, ResourceReference};

impl Gateway<'_> {
    /// Adds the Gateway's config entries to the desired state. Returns an error until the entries are in effect.
    pub(super) fn write_entries(&self, desired: &mut Desired<'_>) -> Result<(), String> {
        let key = self.entry_key();
        if self.has_external_entries() {
            return desired
                .snapshot
                .entries
                .get(&key)
                .map(drop)
                .ok_or_else(|| format!("{key} does not exist"));
        }
        // If the servers rejected the entry, write a fallback entry without the listeners that restrict access. Otherwise the previously
        // stored entry would stay in effect, and it may lack a restriction.
        let failure = desired.failure(&key);
        let is_fallback = failure.is_some();
        let mut outcome = failure.map_or(Ok(()), Err);
        // The fallback entry also omits listeners that terminate TLS for TLSRoutes. Older servers reject such a listener if it shares a
        // port with a passthrough listener.
        let is_closed =
            |listener: &Listener<'_>| listener.is_guarded() || listener.section().terminates_tls_routes;
        let listeners: Vec<_> =
            self.served().filter(|listener| !(is_fallback && is_closed(listener))).collect();
        if listeners.is_empty() {
            return outcome;
        }
        let listener_certificates = listeners.iter().flat_map(|listener| &listener.certificates);
        for certificate in listener_certificates.chain(self.backend_certificate.iter().flatten()) {
            outcome = outcome.and(self.write_certificate(certificate, desired));
        }
        let body = self.body(&listeners, is_fallback, desired);
        self.keep_guards(&body, desired)?;
        let policy = policies::oldest(desired.snapshot, self.key);
        let sources: Vec<_> = self.sources.iter().cloned().chain(policy).collect();
        let entry = entry::new(&self.namespace, &self.key.name, EntryBody::ApiGateway(Box::new(body)));
        let stored = outcome.and(desired.entry(self.key, &sources, entry))?;
        let no_provider =
            entry::conditions(stored).iter().find(|condition| condition.reason == "InvalidJWTProviders");
        no_provider.map_or(Ok(()), |condition| Err(condition.message.to_string()))
    }

    /// Builds the entry body. With `is_fallback`, omits the settings that older servers cannot store.
    fn body(&self, listeners: &[&Listener<'_>], is_fallback: bool, desired: &Desired<'_>) -> ApiGateway {
        let mut sections = BTreeMap::<_, Vec<_>>::new();
        for listener in listeners {
            sections.entry(listener.section()).or_default().push(*listener);
        }
        let mut body = ApiGateway::default();
        for group in sections.values() {
            let mut merged = self.merged(group, desired);
            merged.tls.accept_untrusted &= !is_fallback;
            body.listeners.push(merged);
            if !is_fallback {
                body.listeners.extend(self.by_hostname(group, desired));
            }
        }
        if let Ok(Some(certificate)) = &self.backend_certificate
            && certificate.is_mounted
            && !is_fallback
        {
            body.backend_certificate = Some(self.reference(certificate));
        }
        body
    }

    /// Merges the Gateway listeners that share a port and TLS mode into one listener of the config entry. They differ only in their
    /// certificates and hostnames, and the route entries carry the hostnames.
    fn merged(&self, group: &[&Listener<'_>], desired: &Desired<'_>) -> ApiGatewayListener {
        let first = group[0];
        let protocol = first.entry_protocol();
        let certificates = group.iter().flat_map(|listener| &listener.certificates);
        // Use only mounted certificates. If none is mounted yet, keep them all, because a port without certificates would serve plaintext.
        let has_mounted = certificates.clone().any(|certificate| certificate.is_mounted);
        let certificates = certificates.filter(|certificate| certificate.is_mounted || !has_mounted);
        let certificates = certificates.map(|certificate| self.reference(certificate)).collect();
        ApiGatewayListener {
            name: first.section().name().into(),
            port: first.container_port.into(),
            protocol: protocol.into(),
            route_priorities: protocol == "http" && desired.order.is_enabled(&self.port(first.port)),
            tls: ApiGatewayTls { certificates, ..first.tls.clone() },
            ..first.policy.clone().unwrap_or_default()
        }
    }

    /// Builds one extra listener, without routes, for each hostname in `group`. The gateway uses these listeners to check that a request's
    /// host matches the connection's SNI.
    fn by_hostname(&self, group: &[&Listener<'_>], desired: &Desired<'_>) -> Vec<ApiGatewayListener> {
        let is_enabled = self.config.as_ref().is_ok_and(|config| config.detects_misdirected_requests);
        if !is_enabled || group.len() < 2 || group[0].spec.protocol != Protocol::Https {
            return Vec::new();
        }
        let mounted =
            group.iter().enumerate().filter(|(_, l)| l.certificates.iter().any(|one| one.is_mounted));
        let named = mounted.map(|(i, listener)| ApiGatewayListener {
            name: format!("{}-host-{i}", listener.section().name()).into(),
            hostname: if listener.hostname.is_empty() { "*" } else { listener.hostname }.into(),
            ..self.merged(&[listener], desired)
        });
        named.collect()
    }

    fn reference(&self, certificate: &Certificate<'_>) -> ResourceReference {
        entry::reference(EntryKind::FileSystemCertificate, &self.entry_name(&certificate.id))
    }

    fn write_certificate(
        &self,
        certificate: &Certificate<'_>,
        desired: &mut Desired<'_>,
    ) -> Result<(), String> {
        let directory = pod::directory(&certificate.id);
        let files = types::entry::Certificate {
            certificate: format!("{directory}/tls.crt").into(),
            private_key: format!("{directory}/tls.key").into(),
            ..Default::default()
        };
        let body = EntryBody::FileSystemCertificate(Box::new(files));
        let entry = entry::new(&self.namespace, &self.entry_name(&certificate.id), body);
        desired.entry(self.key, &self.sources, entry).map(drop)
    }

    /// Prevents a CRD deletion from removing access restrictions. If `new` lacks a restriction because its policy was deleted with the CRD,
    /// keeps the stored entry and its certificates, and returns an error.
    fn keep_guards(&self, new: &ApiGateway, desired: &mut Desired<'_>) -> Result<(), String> {
        let key = self.entry_key();
        let stored = desired
            .snapshot
            .entries
            .get(&key)
            .filter(|stored| desired.sources.drops_jwt(stored, &new.listeners));
        let Some(EntryBody::ApiGateway(stored)) = stored.map(|stored| &stored.body) else { return Ok(()) };
        let certificates = stored.listeners.iter().flat_map(|listener| &listener.tls.certificates);
        for certificate in certificates.chain(&stored.backend_certificate) {
            desired.keep_entry(EntryKey::new(
                EntryKind::FileSystemCertificate,
                &self.namespace,
                &certificate.name,
            ));
        }
        desired.keep_entry(key.clone());
        Err(format!(
            "{key} is not updated, because it has a JWT requirement or access rules whose GatewayPolicy was deleted with its CRD; \
             apply the policy again, or delete the entry to drop them"
        ))
    }
}
