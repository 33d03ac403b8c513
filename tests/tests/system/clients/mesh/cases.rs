//! The mesh cases of `tests/mesh/*.py`, each as tests of its own.
//!
//! A case that works with any proxy runs twice, so that Envoy and the built-in proxy each take every role in it. A server configures the
//! proxies in one run, and a client agent in the other. `PRAETOR_PROXIES` replaces the choice of proxies.

use super::{Result, binary, ensure, envoy, passes, script};
use std::{collections::BTreeSet, process::Command};

fn runner() -> Result<Command> {
    let mut command = script("mesh/run.py")?;
    command.arg(binary()?).arg(envoy()?);
    Ok(command)
}

fn run(case: &str, proxies: &str, by_client: bool) -> Result<()> {
    let proxies = std::env::var("PRAETOR_PROXIES").unwrap_or_else(|_| proxies.to_owned());
    passes(runner()?.args([case, "--proxies", &proxies]).args(by_client.then_some("--client")))
}

/// Declares a module with the tests of one case.
macro_rules! case {
    ($case:ident: $($test:ident($proxies:literal, $by_client:literal)),+) => {
        mod $case {
            $(
                #[test]
                fn $test() -> anyhow::Result<()> {
                    crate::clients::mesh::cases::run(stringify!($case), $proxies, $by_client)
                }
            )+
        }
    };
}

/// Declares the tests of several cases, and their names. A `fixed` case chooses its own proxies.
macro_rules! cases {
    (
        each_alone: [$($alone:ident,)*]
        mixed: [$($mixed:ident,)*]
        fixed_by_server: [$($by_server:ident,)*]
        fixed_by_client: [$($by_client:ident,)*]
    ) => {
        $(case!($alone: envoy("envoy", false), built_in("built-in", true));)*
        $(case!($mixed: mixed("mixed", true), mixed_reverse("mixed-reverse", false));)*
        $(case!($by_server: fixed("mixed", false));)*
        $(case!($by_client: fixed("mixed", true));)*

        /// The cases, as `run.py` lists them.
        pub(super) const LISTED: &[&str] = &[
            $(concat!(stringify!($alone), " any"),)*
            $(concat!(stringify!($mixed), " any"),)*
            $(concat!(stringify!($by_server), " fixed"),)*
            $(concat!(stringify!($by_client), " fixed"),)*
        ];
    };
}

#[test]
fn every_case_has_its_tests() -> Result<()> {
    let out = runner()?.output()?;
    ensure!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
    let registered: BTreeSet<String> = String::from_utf8(out.stdout)?.lines().map(str::to_owned).collect();
    let isolated = isolated::LISTED.iter().map(|case| format!("isolated::{case}"));
    let listed = LISTED.iter().map(|case| (*case).to_owned()).chain(isolated).collect();
    let wrong: Vec<_> = registered.symmetric_difference(&listed).collect();
    ensure!(wrong.is_empty(), "this file and run.py do not agree on {wrong:?}");
    Ok(())
}

cases! {
    each_alone: [
        access_logs,
        access_policy_of_requests,
        api_gateway_edge,
        api_gateway_header_filters_and_flattened_routes,
        api_gateway_http_simple,
        api_gateway_http_splitter_targets,
        api_gateway_tcp_conflicted,
        api_gateway_tcp_tls_overlapping_hosts,
        basic,
        denied_requests,
        destination_policies,
        disguised_paths_pass_where_that_is_asked_for,
        grpc_calls,
        host_header_percent_signs_and_splits_by_header,
        ingress_http,
        ingress_through_mesh_gateways,
        ingress_tls,
        ingress_with_many_hosts_ports_and_alpn,
        limits_on_incoming_connections,
        mesh_gateways_behind_one_address,
        mesh_gateways_local,
        permissions_by_request,
        properties_overridden,
        rate_limits,
        resolver_default_subset,
        resolver_failover_to_a_datacenter_by_its_gateway,
        resolver_failover_to_another_service,
        resolver_redirect_tcp,
        retries_and_timeouts_of_a_service,
        route_policy,
        splitter_features,
        stats_listener,
        subsets_behind_a_gateway,
        terminating_hostnames,
    ]
    mixed: [
        access_policy_of_connections,
        an_extension_that_cannot_work_is_left_out,
        api_gateway_chooses_certificates_and_answers_404,
        api_gateway_http_hostnames,
        api_gateway_http_tls_overlapping_hosts,
        api_gateway_policies,
        api_gateway_tcp_simple,
        authority_with_rsa_keys,
        central_configuration,
        denied_connections,
        disguised_paths_are_seen_through,
        exposed_paths,
        extensions_with_fields_that_depend_on_the_version,
        gateways_route_on_the_normalized_path,
        gateways_without_services,
        imported_gateways_follow_istio,
        ingress_simple,
        ingress_to_many_services,
        ingress_with_certificates_by_sds,
        limits_of_an_upstream,
        mesh_gateways_remote,
        mesh_gateways_to_other_namespaces,
        named_ports,
        resolver_balances_by_hash,
        resolver_failover_to_a_datacenter_directly,
        resolver_only_passing,
        resolver_redirect_http,
        router_features,
        scripts_know_who_calls,
        terminating_services_of_one_name_in_two_namespaces,
        terminating_subsets,
        tracing_starts_without_a_restart,
        wasm,
    ]
    fixed_by_server: [
        api_gateway_lua,
        dogstatsd,
        external_authorizers_agree,
        grpc_over_a_unix_socket,
        http_hazards,
        resilience_policies_agree,
        typed_escape_hatches_and_keys_in_any_case,
        unusual_tls_peers,
    ]
    fixed_by_client: [
        an_sni_cannot_name_the_collector,
        both_proxies_agree,
        disruptions_fail_no_request,
        random_entries_are_accepted_by_envoy,
        statsd,
        unusual_http_peers,
        zipkin,
    ]
}

/// The cases that need a network namespace of their own.
mod isolated {
    cases! {
        each_alone: [
            connections_end_alike_with_any_proxies,
            direct_destinations,
        ]
        mixed: [
            redirected_ports,
        ]
        fixed_by_server: [
            a_silent_instance_is_ejected_until_it_answers,
            connections_end_as_without_proxies,
            metric_labels_are_the_released_ones,
            settings_of_newer_consul,
        ]
        fixed_by_client: [
            lost_hosts_are_noticed,
            overload_is_bounded_and_passes,
            unsupported_settings_fail_closed,
        ]
    }
}
