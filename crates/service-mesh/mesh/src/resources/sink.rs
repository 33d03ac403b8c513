//! Encodes a proxy's listeners, routes and clusters for Envoy or for the built-in proxy.

use super::{Resource, Resources, Style, digest};
use crate::{
    bind_host::BindHost,
    built_in::{IGNORED_SETTING, Plans, closed_by},
    extensions::{ExtensionContext, Extensions},
    input::{AgentContext, Proxy, ProxyKind},
    kind::Kind,
    plan::{clusters, millis},
    settings::Settings,
    tracing::{
        Traced,
        hatches::{TracingHatches, mentions_metadata},
    },
    write::{self, SOURCED_METADATA_SINCE, Writer},
};
use proxy_plan::{
    Address, Authorizer, Cluster, Discovery, Endpoints, Listener, Resource as Plan, RouteTable, Routes,
    Secret,
};
use std::{collections::BTreeSet, sync::Arc};
use types::{
    Str,
    record::{NodeService, ServiceKind},
};

impl Resources {
    /// Creates an empty resource set. `settings` is the registration's `Config`.
    pub(crate) fn new(service: &NodeService, settings: &Settings, proxy: &Proxy) -> Self {
        let writer = Writer {
            fetch_timeout: settings.number("xds_fetch_timeout_ms").filter(|ms| *ms >= 0).map(millis),
            sourced_metadata: proxy.version >= Some(SOURCED_METADATA_SINCE),
            reads_metadata: false,
            embeds_access: proxy.kind == ProxyKind::TcpOnly && service.kind == ServiceKind::ConnectProxy,
            max_request_headers_kb: crate::http::max_request_headers_kb(settings),
        };
        let plans = match proxy.kind {
            ProxyKind::Planned { format, has_bootstrap } => {
                Some(Box::new(Plans::new(service, settings, format, has_bootstrap)))
            }
            ProxyKind::Envoy | ProxyKind::TcpOnly => None,
        };
        let keeps_nothing = plans.as_ref().is_some_and(|plans| plans.closes_inbound());
        Self { writer, plans, keeps_nothing, ..Self::default() }
    }

    /// Applies a registration's extensions to all resources added afterwards.
    pub(crate) fn extend(
        &mut self,
        agent: &AgentContext,
        service: &NodeService,
        trust_domain: &str,
        proxy: &Proxy,
    ) {
        let scope = ExtensionContext {
            proxy: service.kind.as_str(),
            tenancy: &service.tenancy,
            datacenter: &agent.datacenter,
            trust_domain,
        };
        let given = service.proxy.as_deref().map_or(&[][..], |proxy| &proxy.envoy_extensions);
        self.extensions = Extensions::new(given, proxy.version, &scope);
        if !matches!(proxy.kind, ProxyKind::Planned { format: Authorizer::SINCE_FORMAT.., .. }) {
            self.extensions.discard_authorizer_plans();
        }
        self.writer.reads_metadata |= self.extensions != Extensions::default();
        if let Some(plans) = &mut self.plans {
            plans.ignored.extend(self.extensions.ignored(true).map(Str::new));
            self.keeps_nothing |= self.extensions.may_control_access();
            for cluster in self.extensions.authorizer_clusters() {
                self.store(Kind::Cluster, cluster.name.clone(), &Plan::Cluster(Box::new(cluster)));
            }
            return;
        }
        for (name, value) in self.extensions.clusters().to_vec() {
            self.add(Kind::Cluster, name, &value);
        }
    }

    /// Reads the tracing and access log settings, which apply to all of a proxy's listeners.
    pub(crate) fn observe(
        &mut self,
        service: &NodeService,
        settings: &Settings,
        proxy: &Proxy,
        traced: Option<&Traced>,
    ) {
        let tracing = traced.and_then(Traced::plan);
        match &mut self.plans {
            Some(plans) => plans.tracing = tracing.cloned(),
            None => self.tracing = TracingHatches::new(self, settings, proxy, tracing),
        }
        let logs = service.proxy.as_ref().and_then(|p| p.access_logs.as_deref()).filter(|logs| logs.enabled);
        let mut formats = logs.iter().flat_map(|logs| [logs.json_format.as_str(), logs.text_format.as_str()]);
        self.writer.reads_metadata |= self.tracing.reads_metadata() || formats.any(mentions_metadata);
        if let Some(Err(why)) = logs.map(entries::proxy::check_access_logs) {
            self.report(Kind::Listener, "AccessLogs", format!("{why}; it is logged as text"));
        }
    }

    /// Whether the resources are encoded in the built-in proxy's format rather than Envoy's.
    pub(crate) fn is_planned(&self) -> bool {
        self.plans.is_some()
    }

    /// Returns the writer, for escape hatches that edit Envoy's messages.
    pub(crate) fn writer(&self) -> Writer {
        self.writer
    }

    pub(crate) fn add_secret(&mut self, plan: Secret) {
        match self.is_planned() {
            true => self.store(Kind::Secret, plan.name.clone(), &Plan::Secret(plan)),
            false => self.add(Kind::Secret, &plan.name, &write::tls::secret(&plan)),
        }
    }

    pub(crate) fn add_cluster(&mut self, plan: Cluster, style: Style) {
        let name = plan.name.clone();
        let Some(plans) = &mut self.plans else {
            let children = Vec::from_iter(
                (plan.discovery == Discovery::Catalog).then(|| (Kind::Endpoints, name.clone())),
            );
            return self.add_with(Kind::Cluster, name, &self.writer.cluster(&plan, style), children);
        };
        if plan.ejection.is_some_and(|ejection| ejection.enforcing_gateway_errors.is_some()) {
            plans.ignored.insert("EnforcingConsecutiveGatewayFailure".into());
        }
        match plans.unsupported_in(&plan, &self.extensions) {
            Some(setting) => self.close_cluster(&name, &setting),
            // The cluster already fails closed. A second upstream that shares it must not overwrite it with a working cluster.
            None if plans.is_closed(&name) => {}
            None => self.store(Kind::Cluster, name, &Plan::Cluster(Box::new(plan))),
        }
    }

    /// Replaces a cluster that the built-in proxy cannot call with an empty cluster.
    pub(crate) fn close_cluster(&mut self, name: &str, setting: &str) {
        let Some(plans) = self.plans.as_mut().filter(|plans| !plans.is_closed(name)) else { return };
        plans.close_cluster(name, setting);
        self.remove(Kind::Endpoints, &name.into());
        self.store(Kind::Cluster, name.into(), &Plan::Cluster(Box::new(clusters::empty(name))));
        self.report_closed(Kind::Cluster, name, setting);
    }

    /// Reports that a resource fails closed because of an unsupported setting. Also disables the fallback to previous resources, because
    /// they would bypass that setting.
    pub(crate) fn report_closed(&mut self, kind: Kind, name: &str, setting: &str) {
        self.report(kind, name, closed_by(setting));
        self.keep_nothing();
    }

    pub(crate) fn add_endpoints(&mut self, plan: Endpoints) {
        match &self.plans {
            Some(plans) if plans.is_closed(&plan.cluster) => {}
            Some(_) => self.store(Kind::Endpoints, plan.cluster.clone(), &Plan::Endpoints(plan)),
            None => self.add(
                Kind::Endpoints,
                &plan.cluster,
                &write::cluster::assignment(&plan.cluster, &plan.groups),
            ),
        }
    }

    /// Adds a route table, and returns a reference to it for use in a listener.
    pub(crate) fn add_routes(&mut self, plan: RouteTable) -> Routes {
        let name = plan.name.clone();
        match &mut self.plans {
            Some(plans) => {
                plans.check_routes(&plan);
                self.store(Kind::Route, name.clone(), &Plan::Routes(Box::new(plan)));
            }
            None => self.add(Kind::Route, &name, &self.writer.routes(&plan)),
        }
        Routes::Named(name)
    }

    /// Adds a TCP listener at `host` and `port`, first checking that the port is valid.
    pub(crate) fn add_listener_at(&mut self, host: &BindHost, port: i64, plan: Listener) {
        let (ipv4_compat, host) = (*host == BindHost::DualStack, host.to_string());
        match port.try_into() {
            Ok(port) => {
                self.add_listener(Listener { address: Address::Tcp(host.into(), port), ipv4_compat, ..plan });
            }
            Err(_) => self.report(Kind::Listener, &plan.name, super::cannot_listen(&host, port)),
        }
    }

    pub(crate) fn add_listener(&mut self, plan: Listener) {
        let name = plan.name.clone();
        if !self.is_planned() {
            let named = plan.all_chains().filter_map(|chain| match &chain.http()?.routes {
                Routes::Named(name) => Some((Kind::Route, name.clone())),
                Routes::Inline(_) => None,
            });
            let children = named.collect::<BTreeSet<_>>().into_iter().collect();
            return self.add_with(Kind::Listener, name, &self.writer.listener(&plan), children);
        }
        if let Address::Tcp(host, port) = &plan.address
            && let Err(why) = self.bind(&name, host, (*port).into())
        {
            return self.report(Kind::Listener, &name, why);
        }
        let Some(plans) = &mut self.plans else { return };
        let (listener, settings) = plans.adapt(plan, &self.extensions);
        for setting in settings {
            match listener {
                Some(_) => self.report(
                    Kind::Listener,
                    &name,
                    format!("it refuses some traffic, because {setting} needs Envoy"),
                ),
                None => self.report(Kind::Listener, &name, closed_by(&setting)),
            }
            self.keep_nothing();
        }
        if let Some(listener) = listener {
            self.store(Kind::Listener, name, &Plan::Listener(Box::new(listener)));
        }
    }

    /// Reports the settings that the built-in proxy ignores. Call it after adding the last resource.
    pub(crate) fn report_ignored(&mut self) {
        for setting in self.plans.as_mut().map(|plans| std::mem::take(&mut plans.ignored)).unwrap_or_default()
        {
            self.report(Kind::Listener, &setting, IGNORED_SETTING.to_owned());
        }
    }

    fn store(&mut self, kind: Kind, name: Str, plan: &Plan) {
        match serde_json::to_vec(plan) {
            Ok(bytes) => {
                self.of.insert(
                    (kind, name),
                    Arc::new(Resource { version: digest(&bytes), bytes, children: Vec::new() }),
                );
            }
            Err(why) => self.refused.push((kind, name, why.to_string())),
        }
    }
}
