//! All endpoints, and the modules that answer them.
//!
//! A row has the rules of an endpoint, its path, and its methods, each with what answers it. What holds for all methods is a field
//! of [`Rules`]; what differs between them, such as the permission that it needs, is a column beside the handler in `routes!`.
//! Neither has a default, so that an endpoint without it does not compile.

mod acl;
mod agent;
mod agent_checks;
mod agent_health;
mod agent_services;
mod auth_methods;
mod catalog;
mod chain;
mod changes;
mod common;
mod config;
mod config_plan;
mod connect;
mod coordinate;
mod doctor;
mod event;
mod explain;
mod exports;
mod external_checks;
mod federation;
mod format;
mod health;
mod intentions;
mod internal_ui;
mod kv;
mod kv_history;
mod kv_replication;
mod migration;
mod multicluster;
mod openapi;
mod operator;
mod peering;
mod query;
mod read_back;
mod session;
mod snapshot;
mod status;
mod tenancy;
mod top;
mod txn;
mod usage;
mod virtual_ip;

pub(crate) use explain::{Explanations, explained};
pub(crate) use tenancy::must_exist;

use crate::{
    port::Load,
    read::Meta,
    route::{
        BodyLimit, Handler,
        Handler::{Now, Read},
        Needs, Owner, Refusal, Route, Rules,
        Verb::{Delete, Get, Post, Put},
        WaitFn,
    },
};
use ::acl::{Level, Resource};
pub(crate) use kv::validate_written_key;
pub use snapshot::unpack_snapshot;

const fn wait(f: WaitFn) -> Handler {
    Handler::Wait(f, BodyLimit::Default)
}

macro_rules! routes {
    ($($rules:ident $pattern:literal => $($verb:ident $needs:ident $handler:expr),+;)*) => {
        &[$(Route { pattern: $pattern, rules: $rules, on: &[$(($verb, $needs, $handler)),+] }),*]
    };
}

/// Asks the servers, for what belongs to a partition and a namespace.
const SERVERS: Rules = Rules {
    load: Load::Servers,
    owner: Owner::Exists,
    refusal: Refusal::WithOptions,
    acl: false,
    inherits: true,
    urgent: false,
};
/// The same for a listing that accepts `ns=*`.
const LISTING: Rules = Rules { owner: Owner::ExistsOrAll, ..SERVERS };
/// Asks the servers about config entries.
const ENTRIES: Rules = Rules { owner: Owner::ExistsOrWildcard, ..SERVERS };
/// Asks the servers about partitions, namespaces, or what stands above them.
const OWNERS: Rules = Rules { owner: Owner::Any, ..SERVERS };
/// The agent's own affair.
const AGENT: Rules = Rules { load: Load::Agent, ..SERVERS };
/// Ends what this agent holds, whether or not servers know its owner.
const HELD: Rules = Rules { owner: Owner::Any, ..AGENT };
/// The agent's own affair, where it reports health or an operator asks.
const URGENT: Rules = Rules { urgent: true, ..AGENT };
/// Takes a service of this agent out of the catalog.
const WITHDRAW: Rules = Rules { urgent: true, ..HELD };
/// Has the servers remove an instance or end a session.
const REMOVAL: Rules = Rules { urgent: true, ..SERVERS };
/// Access control, which is a 401 while it is off.
const ACCESS: Rules = Rules { acl: true, ..OWNERS };
/// The same, asked of this agent.
const AUTHORIZE: Rules = Rules { acl: true, ..AGENT };
/// What an operator needs most when there is a flood.
const OPERATOR: Rules = Rules { load: Load::Agent, inherits: false, urgent: true, ..OWNERS };
/// A prepared query refuses methods itself, and does not count OPTIONS.
const ONE_QUERY: Rules = Rules { refusal: Refusal::MethodsOnly, ..SERVERS };
/// Renewals are counted apart.
const RENEWAL: Rules = Rules { load: Load::Renewal, urgent: true, ..SERVERS };

/// Who answers decides, with the token of the request: servers about the replicated state, and about what they do.
const THERE: Needs = Needs::Decided;
/// Nobody needs a token for it.
const OPEN: Needs = Needs::Nothing;
/// The handler looks at each thing that it shows or changes.
const ITEMS: Needs = Needs::Items;
const AGENT_READ: Needs = Needs::Here(Resource::Agent, Level::Read);
const AGENT_WRITE: Needs = Needs::Here(Resource::Agent, Level::Write);
const NODE_WRITE: Needs = Needs::Here(Resource::Node, Level::Write);
const OPERATOR_READ: Needs = Needs::One(Resource::Operator, Level::Read);
const OPERATOR_WRITE: Needs = Needs::One(Resource::Operator, Level::Write);
const KEYRING_READ: Needs = Needs::One(Resource::Keyring, Level::Read);
const KEYRING_WRITE: Needs = Needs::One(Resource::Keyring, Level::Write);

const ACL_WRITE: Needs = Needs::One(Resource::Acl, Level::Write);
const ACL_READ: Needs = Needs::One(Resource::Acl, Level::Read);

/// Every endpoint of the API.
pub(crate) const TABLE: &[Route] = routes! {
    ACCESS    "/v1/acl/bootstrap" => Put THERE wait(acl::bootstrap);
    ACCESS    "/v1/acl/login" => Post OPEN wait(auth_methods::login);
    ACCESS    "/v1/acl/oidc/auth-url" => Post OPEN wait(auth_methods::oidc_url);
    ACCESS    "/v1/acl/oidc/callback" => Post OPEN wait(auth_methods::oidc_callback);
    ACCESS    "/v1/acl/logout" => Post THERE wait(acl::logout);
    ACCESS    "/v1/acl/replication" => Get OPEN wait(acl::replication);
    ACCESS    "/v1/acl/policies" => Get THERE Read(acl::policies, acl::show, Meta::IndexAlways);
    ACCESS    "/v1/acl/policy" => Put THERE wait(acl::create_policy);
    ACCESS    "/v1/acl/policy/" =>
        Get THERE Read(acl::policy, acl::show, Meta::IndexAlways),
        Put THERE wait(acl::update_policy),
        Delete THERE wait(acl::delete_policy);
    ACCESS    "/v1/acl/policy/name/" => Get THERE Read(acl::policy_named, acl::show, Meta::IndexAlways);
    ACCESS    "/v1/acl/roles" => Get THERE Read(acl::roles, acl::show, Meta::IndexAlways);
    ACCESS    "/v1/acl/role" => Put THERE wait(acl::create_role);
    ACCESS    "/v1/acl/role/" =>
        Get THERE Read(acl::role, acl::show, Meta::IndexAlways),
        Put THERE wait(acl::update_role),
        Delete THERE wait(acl::delete_role);
    ACCESS    "/v1/acl/role/name/" => Get THERE Read(acl::role_named, acl::show, Meta::IndexAlways);
    ACCESS    "/v1/acl/tokens" => Get THERE Read(acl::tokens, acl::show, Meta::IndexAlways);
    ACCESS    "/v1/acl/token" => Put THERE wait(acl::create_token);
    ACCESS    "/v1/acl/token/" =>
        Get THERE wait(acl::token),
        Put THERE wait(acl::update_token),
        Delete THERE wait(acl::delete_token);
    ACCESS    "/v1/acl/token/self" => Get THERE wait(acl::own_token);
    ACCESS    "/v1/acl/binding-rules" => Get THERE Read(auth_methods::binding_rules, acl::show, Meta::IndexAlways);
    ACCESS    "/v1/acl/binding-rule" => Put THERE wait(auth_methods::create_rule);
    ACCESS    "/v1/acl/binding-rule/" =>
        Get THERE Read(auth_methods::binding_rule, acl::show, Meta::IndexAlways),
        Put THERE wait(auth_methods::update_rule),
        Delete THERE wait(auth_methods::delete_rule);
    ACCESS    "/v1/acl/auth-methods" => Get THERE Read(auth_methods::auth_methods, acl::show, Meta::IndexAlways);
    ACCESS    "/v1/acl/auth-method" => Put THERE wait(auth_methods::create_method);
    ACCESS    "/v1/acl/auth-method/" =>
        Get THERE Read(auth_methods::auth_method, acl::show, Meta::IndexAlways),
        Put THERE wait(auth_methods::update_method),
        Delete THERE wait(auth_methods::delete_method);
    ACCESS    "/v1/acl/templated-policies" => Get ACL_READ Now(acl::templates);
    ACCESS    "/v1/acl/templated-policy/name/" => Get ACL_READ Now(acl::template);
    ACCESS    "/v1/acl/templated-policy/preview/" => Post ACL_READ wait(acl::preview);
    AUTHORIZE "/v1/internal/acl/authorize" => Post ITEMS wait(acl::authorize);
    AUTHORIZE "/v1/internal/acl/explain" => Post ITEMS wait(explain::explain);

    URGENT    "/v1/agent/self" => Get AGENT_READ Now(agent::self_info);
    URGENT    "/v1/agent/version" => Get OPEN Now(agent::version);
    URGENT    "/v1/agent/host" => Get OPERATOR_READ wait(agent::host);
    URGENT    "/v1/agent/members" => Get ITEMS Now(agent::members);
    URGENT    "/v1/agent/join/" => Put AGENT_WRITE wait(agent::join);
    URGENT    "/v1/agent/leave" => Put AGENT_WRITE wait(agent::leave);
    URGENT    "/v1/agent/force-leave/" => Put OPERATOR_WRITE wait(agent::force_leave);
    URGENT    "/v1/agent/reload" => Put AGENT_WRITE wait(agent::reload);
    URGENT    "/v1/agent/maintenance" => Put NODE_WRITE wait(agent::maintenance);
    URGENT    "/v1/agent/token/" => Put AGENT_WRITE wait(agent::token);
    URGENT    "/v1/agent/metrics" => Get AGENT_READ Now(agent::metrics);
    AGENT     "/v1/agent/metrics/stream" => Get AGENT_READ Now(agent::metrics_stream);
    AGENT     "/v1/agent/monitor" => Get AGENT_READ Now(agent::monitor);
    AGENT     "/v1/agent/services" => Get ITEMS wait(agent_services::list);
    AGENT     "/v1/agent/service/" => Get ITEMS wait(agent_services::get);
    AGENT     "/v1/agent/service/register" => Put ITEMS wait(agent_services::register);
    WITHDRAW  "/v1/agent/service/deregister/" => Put ITEMS wait(agent_services::deregister);
    WITHDRAW  "/v1/agent/service/maintenance/" => Put ITEMS wait(agent_services::maintenance);
    AGENT     "/v1/agent/checks" => Get ITEMS Now(agent_checks::list);
    AGENT     "/v1/agent/check/register" => Put ITEMS wait(agent_checks::register);
    HELD      "/v1/agent/check/deregister/" => Put ITEMS wait(agent_checks::deregister);
    URGENT    "/v1/agent/check/pass/" => Put ITEMS wait(agent_checks::pass);
    URGENT    "/v1/agent/check/warn/" => Put ITEMS wait(agent_checks::warn);
    URGENT    "/v1/agent/check/fail/" => Put ITEMS wait(agent_checks::fail);
    URGENT    "/v1/agent/check/update/" => Put ITEMS wait(agent_checks::update);
    URGENT    "/v1/agent/health/service/id/" => Get ITEMS Now(agent_health::by_id);
    URGENT    "/v1/agent/health/service/name/" => Get ITEMS Now(agent_health::by_name);
    AGENT     "/v1/agent/connect/authorize" => Post ITEMS wait(connect::authorize);
    AGENT     "/v1/agent/connect/configuration" => Post ITEMS wait(connect::given_configuration);
    AGENT     "/v1/agent/connect/configuration/" => Get ITEMS wait(connect::registered_configuration);
    AGENT     "/v1/agent/connect/proxies" => Get AGENT_READ Now(connect::proxies);
    AGENT     "/v1/agent/connect/ca/roots" => Get THERE Read(connect::agent_roots, connect::show, Meta::Index);
    AGENT     "/v1/agent/connect/ca/leaf/" => Get ITEMS wait(connect::leaf);

    SERVERS   "/v1/catalog/register" => Put THERE wait(catalog::register);
    REMOVAL   "/v1/catalog/deregister" => Put THERE wait(catalog::deregister);
    SERVERS   "/v1/catalog/datacenters" => Get OPEN wait(catalog::datacenters);
    LISTING   "/v1/catalog/nodes" => Get THERE Read(catalog::nodes, catalog::show, Meta::ConsistencyAlways);
    LISTING   "/v1/catalog/services" => Get THERE Read(catalog::services, catalog::show, Meta::ConsistencyAlways);
    LISTING   "/v1/catalog/service/" => Get THERE Read(catalog::service, catalog::show, Meta::ConsistencyAlways);
    SERVERS   "/v1/catalog/connect/" => Get THERE Read(catalog::connect, catalog::show, Meta::ConsistencyAlways);
    SERVERS   "/v1/catalog/node/" => Get THERE Read(catalog::node, catalog::show, Meta::ConsistencyAlways);
    LISTING   "/v1/catalog/node-services/" => Get THERE Read(catalog::node_services, catalog::show, Meta::ConsistencyAlways);
    SERVERS   "/v1/catalog/gateway-services/" => Get THERE Read(catalog::gateway_services, catalog::show, Meta::ConsistencyAlways);

    SERVERS   "/v1/changes/kv/" => Get THERE Read(changes::entries, changes::show, Meta::Index);
    SERVERS   "/v1/changes/keys/" => Get THERE Read(changes::keys, changes::show, Meta::Index);
    SERVERS   "/v1/changes/service/" => Get THERE Read(changes::service, changes::show, Meta::Consistency);
    SERVERS   "/v1/changes/connect/" => Get THERE Read(changes::connect, changes::show, Meta::Consistency);

    ENTRIES   "/v1/config" => Put THERE wait(config::put);
    ENTRIES   "/v1/config/" => Get THERE Read(config::get, config::show, Meta::Index), Delete THERE wait(config::delete);
    ENTRIES   "/v1/config-check" => Get ITEMS wait(config_plan::check);
    ENTRIES   "/v1/config-plan" => Post ITEMS wait(config_plan::plan);
    ENTRIES   "/v1/config-txn" => Put THERE wait(config_plan::txn::put);
    SERVERS   "/v1/exported-services" => Get THERE wait(exports::list);
    SERVERS   "/v1/imported-services" => Get THERE wait(exports::imported);
    SERVERS   "/api/multicluster/v2/" =>
        Get THERE wait(multicluster::get),
        Put THERE wait(multicluster::put),
        Delete THERE wait(multicluster::delete);

    SERVERS   "/v1/connect/ca/configuration" =>
        Get THERE Read(connect::configuration, connect::show, Meta::None),
        Put THERE wait(connect::configure);
    SERVERS   "/v1/connect/ca/roots" => Get THERE Read(connect::roots, connect::show, Meta::Index);
    LISTING   "/v1/connect/intentions" =>
        Get THERE Read(intentions::list, intentions::show, Meta::IndexAlways),
        Post THERE wait(intentions::create);
    SERVERS   "/v1/connect/intentions/" =>
        Get THERE wait(intentions::get),
        Put THERE wait(intentions::update),
        Delete THERE wait(intentions::delete);
    SERVERS   "/v1/connect/intentions/exact" =>
        Get THERE wait(intentions::exact),
        Put THERE wait(intentions::set_exact),
        Delete THERE wait(intentions::delete_exact);
    SERVERS   "/v1/connect/intentions/match" => Get THERE Read(intentions::matching, intentions::show, Meta::ConsistencyAlways);
    SERVERS   "/v1/connect/intentions/check" => Get THERE wait(intentions::check);

    SERVERS   "/v1/coordinate/datacenters" => Get OPEN wait(coordinate::datacenters);
    SERVERS   "/v1/coordinate/nodes" => Get THERE Read(coordinate::nodes, coordinate::show, Meta::IndexAlways);
    SERVERS   "/v1/coordinate/node/" => Get THERE Read(coordinate::node, coordinate::show, Meta::IndexAlways);
    SERVERS   "/v1/coordinate/update" => Put THERE wait(coordinate::update);

    SERVERS   "/v1/discovery-chain/" =>
        Get THERE Read(chain::get, chain::show, Meta::ConsistencyAlways),
        Post THERE wait(chain::post);
    SERVERS   "/v1/event/fire/" => Put ITEMS wait(event::fire);
    SERVERS   "/v1/event/list" => Get ITEMS wait(event::list);

    LISTING   "/v1/health/node/" => Get THERE Read(health::node, health::show, Meta::ConsistencyAlways);
    LISTING   "/v1/health/checks/" => Get THERE Read(health::checks, health::show, Meta::ConsistencyAlways);
    LISTING   "/v1/health/state/" => Get THERE Read(health::state, health::show, Meta::ConsistencyAlways);
    LISTING   "/v1/health/service/" => Get THERE Read(health::service, health::show, Meta::Consistency);
    SERVERS   "/v1/health/connect/" => Get THERE Read(health::connect, health::show, Meta::Consistency);
    SERVERS   "/v1/health/ingress/" => Get THERE Read(health::ingress, health::show, Meta::Consistency);

    SERVERS   "/v1/kv/" =>
        Get THERE Read(kv::get, kv::show, Meta::Index),
        Put THERE Handler::Wait(kv::put, BodyLimit::Kv),
        Delete THERE wait(kv::delete);
    SERVERS   "/v1/kv-history/prefixes" => Get THERE wait(kv_history::prefixes);
    SERVERS   "/v1/kv-history/prefix/" => Put THERE wait(kv_history::enable), Delete THERE wait(kv_history::disable);
    SERVERS   "/v1/kv-history/versions/" => Get THERE wait(kv_history::versions), Delete THERE wait(kv_history::purge);
    SERVERS   "/v1/kv-history/entry/" => Get THERE wait(kv_history::entry);
    SERVERS   "/v1/kv-history/diff/" => Get THERE wait(kv_history::diff);
    SERVERS   "/v1/kv-history/revert/" => Put THERE wait(kv_history::revert);
    SERVERS   "/v1/kv-replication/prefixes" => Get THERE wait(kv_replication::prefixes);
    SERVERS   "/v1/kv-replication/prefix/" => Put THERE wait(kv_replication::enable), Delete THERE wait(kv_replication::disable);

    OWNERS    "/v1/namespaces" => Get THERE Read(tenancy::namespaces, tenancy::show_rows, Meta::Index);
    OWNERS    "/v1/namespace" => Put THERE wait(tenancy::set_namespace);
    OWNERS    "/v1/namespace/" =>
        Get THERE Read(tenancy::namespace, tenancy::show_rows, Meta::Index),
        Put THERE wait(tenancy::set_namespace),
        Delete THERE wait(tenancy::delete_namespace);
    OWNERS    "/v1/partitions" => Get THERE Read(tenancy::partitions, tenancy::show_rows, Meta::Index);
    OWNERS    "/v1/partition" => Put THERE wait(tenancy::set_partition);
    OWNERS    "/v1/partition/" =>
        Get THERE Read(tenancy::partition, tenancy::show_rows, Meta::Index),
        Put THERE wait(tenancy::set_partition),
        Delete THERE wait(tenancy::delete_partition);

    OPERATOR  "/v1/operator/raft/configuration" => Get THERE wait(operator::raft_configuration);
    OPERATOR  "/v1/operator/raft/peer" => Delete OPERATOR_WRITE wait(operator::raft_peer);
    OPERATOR  "/v1/operator/raft/transfer-leader" => Post THERE wait(operator::transfer_leader);
    OPERATOR  "/v1/operator/keyring" =>
        Get KEYRING_READ wait(operator::keyring),
        Post KEYRING_WRITE wait(operator::keyring),
        Put KEYRING_WRITE wait(operator::keyring),
        Delete KEYRING_WRITE wait(operator::keyring);
    OPERATOR  "/v1/operator/autopilot/configuration" =>
        Get THERE Read(operator::autopilot, operator::show_autopilot, Meta::None),
        Put THERE wait(operator::set_autopilot);
    OPERATOR  "/v1/operator/autopilot/health" => Get THERE wait(operator::autopilot_health);
    OPERATOR  "/v1/operator/autopilot/state" => Get THERE wait(operator::autopilot_state);
    OPERATOR  "/v1/operator/doctor" => Get THERE wait(doctor::report);
    AGENT     "/v1/operator/doctor/pods" => Put ITEMS wait(doctor::note_pods);
    OPERATOR  "/v1/operator/external-checks" => Get THERE wait(external_checks::list), Delete THERE wait(external_checks::release);
    OPERATOR  "/v1/operator/federation" => Get THERE wait(federation::view);
    OPERATOR  "/v1/operator/federation/primary" => Put THERE wait(federation::accept_primary);
    OPERATOR  "/v1/operator/format" => Get THERE wait(format::report);
    OPERATOR  "/v1/operator/migration" => Get THERE wait(migration::phase);
    OPERATOR  "/v1/operator/migration/finish" => Put THERE wait(migration::finish);
    OPERATOR  "/v1/operator/top" => Get THERE wait(top::report);
    OPERATOR  "/v1/operator/usage" => Get THERE wait(usage::usage);

    SERVERS   "/v1/peering/token" => Post THERE wait(peering::token);
    SERVERS   "/v1/peering/establish" => Post THERE wait(peering::establish);
    SERVERS   "/v1/peering/" => Get THERE wait(peering::get), Delete THERE wait(peering::delete);
    SERVERS   "/v1/peerings" => Get THERE wait(peering::list);

    SERVERS   "/v1/query" => Get THERE Read(query::list, query::show, Meta::ConsistencyAlways), Post THERE wait(query::create);
    ONE_QUERY "/v1/query/" =>
        Get THERE Read(query::get, query::show, Meta::ConsistencyAlways),
        Put THERE wait(query::update),
        Delete THERE wait(query::delete);
    ONE_QUERY "/v1/query/*/execute" => Get THERE Read(query::execute, query::show_executed, Meta::ConsistencyAlways);
    ONE_QUERY "/v1/query/*/explain" => Get THERE Read(query::explain, query::show_executed, Meta::ConsistencyAlways);

    SERVERS   "/v1/session/create" => Put THERE wait(session::create);
    REMOVAL   "/v1/session/destroy/" => Put THERE wait(session::destroy);
    RENEWAL   "/v1/session/renew/" => Put THERE wait(session::renew);
    SERVERS   "/v1/session/info/" => Get THERE Read(session::info, session::show, Meta::IndexAlways);
    SERVERS   "/v1/session/node/" => Get THERE Read(session::of_node, session::show, Meta::IndexAlways);
    SERVERS   "/v1/session/list" => Get THERE Read(session::list, session::show, Meta::IndexAlways);

    SERVERS   "/v1/snapshot" => Get THERE wait(snapshot::save), Put ACL_WRITE Handler::Upload(snapshot::restore);
    OPERATOR  "/v1/status/leader" => Get OPEN wait(status::leader);
    OPERATOR  "/v1/status/peers" => Get OPEN wait(status::peers);
    OPERATOR  "/v1/openapi.json" => Get OPEN Now(openapi::document);
    SERVERS   "/v1/txn" => Put THERE Handler::Wait(txn::run, BodyLimit::Txn);

    SERVERS   "/v1/internal/ui/nodes" => Get THERE wait(internal_ui::nodes);
    SERVERS   "/v1/internal/ui/node/" => Get THERE wait(internal_ui::node);
    SERVERS   "/v1/internal/ui/services" => Get THERE Read(internal_ui::services, internal_ui::show, Meta::Index);
    SERVERS   "/v1/internal/ui/failing" => Get THERE Read(internal_ui::failing, internal_ui::show_failing, Meta::Index);
    SERVERS   "/v1/internal/ui/below-minimum" => Get THERE wait(internal_ui::below_minimum);
    SERVERS   "/v1/internal/ui/mesh" => Get THERE wait(internal_ui::mesh);
    SERVERS   "/v1/internal/ui/exported-services" => Get THERE wait(internal_ui::exported);
    SERVERS   "/v1/internal/ui/imported" => Get THERE wait(internal_ui::imported);
    OPERATOR  "/v1/internal/ui/catalog-overview" => Get OPERATOR_READ wait(internal_ui::overview);
    SERVERS   "/v1/internal/ui/gateway-services-nodes/" => Get THERE wait(internal_ui::gateway_services);
    SERVERS   "/v1/internal/ui/gateway-intentions/" => Get THERE wait(internal_ui::gateway_intentions);
    SERVERS   "/v1/internal/ui/service-topology/" => Get THERE wait(internal_ui::topology);
    AGENT     "/v1/internal/ui/metrics-proxy/" => Get ITEMS wait(internal_ui::metrics);
    OPERATOR  "/v1/internal/rpc/methods" => Get OPERATOR_READ wait(operator::rpc_methods);
    AGENT     "/v1/internal/service-virtual-ip" => Put THERE wait(virtual_ip::assign);
    AGENT     "/v1/internal/federation-states" => Get THERE Read(federation::states, federation::show, Meta::IndexAlways);
    AGENT     "/v1/internal/federation-states/mesh-gateways" => Get THERE Read(federation::gateways, federation::show, Meta::IndexAlways);
    AGENT     "/v1/internal/federation-state/" => Get THERE Read(federation::state, federation::show, Meta::IndexAlways);
};
