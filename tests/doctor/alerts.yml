# promtool test rules alerts.yml
rule_files:
  - ../../packaging/prometheus/servers.rules.yml
  - ../../packaging/prometheus/mesh.rules.yml
tests:
  - name: lasting findings fire once for a job, and notices and ended findings do not
    interval: 1m
    input_series:
      - series: consul_doctor_findings{job="dc1", instance="s1", kind="datacenter-unreachable", severity="critical"}
        values: 0 1x9
      - series: consul_doctor_findings{job="dc1", instance="s2", kind="datacenter-unreachable", severity="critical"}
        values: 1x10
      - series: consul_doctor_findings{job="dc1", instance="s1", kind="disk-filling", severity="warning"}
        values: 1x10
      - series: consul_doctor_findings{job="dc1", instance="s1", kind="memory-high", severity="warning"}
        values: 1x10
      - series: consul_doctor_findings{job="dc1", instance="c1", kind="certificate-expiring", severity="warning"}
        values: 1x10
      - series: consul_doctor_findings{job="dc2", instance="t1", kind="replication-failing", severity="warning"}
        values: 2x10
      - series: consul_doctor_findings{job="dc1", instance="s1", kind="server-down", severity="notice"}
        values: 1x10
      - series: consul_doctor_findings{job="dc1", instance="s1", kind="node-failed", severity="warning"}
        values: 1 1 0x8
    alert_rule_test:
      - { eval_time: 0m, alertname: PraetorCritical, exp_alerts: [] }
      - { eval_time: 1m, alertname: PraetorWarning, exp_alerts: [] }
      - eval_time: 3m
        alertname: PraetorCritical
        exp_alerts:
          - exp_labels: { job: dc1, kind: datacenter-unreachable, severity: critical }
            exp_annotations:
              summary: "dc1 has the finding datacenter-unreachable. Run `praetor doctor`."
              runbook: docs/how-to/troubleshooting.md#datacenter-unreachable
      - eval_time: 8m
        alertname: PraetorWarning
        exp_alerts:
          - exp_labels: { job: dc1, kind: disk-filling, severity: warning }
            exp_annotations:
              summary: "dc1 has the finding disk-filling. Run `praetor doctor`."
              runbook: docs/how-to/troubleshooting.md#disk-filling
          - exp_labels: { job: dc1, kind: memory-high, severity: warning }
            exp_annotations:
              summary: "dc1 has the finding memory-high. Run `praetor doctor`."
              runbook: docs/how-to/troubleshooting.md#memory-high
          - exp_labels: { job: dc1, kind: certificate-expiring, severity: warning }
            exp_annotations:
              summary: "dc1 has the finding certificate-expiring. Run `praetor doctor`."
              runbook: docs/how-to/troubleshooting.md#certificate-expiring
          - exp_labels: { job: dc2, kind: replication-failing, severity: warning }
            exp_annotations:
              summary: "dc2 has the finding replication-failing. Run `praetor doctor`."
              runbook: docs/how-to/troubleshooting.md#replication-failing
  - name: an election is no outage, and another datacenter's leader does not hide one
    interval: 1m
    input_series:
      - series: consul_server_isLeader{job="dc1", instance="s1"}
        values: 1 0 0 0x2 0x2
      - series: consul_server_isLeader{job="dc1", instance="s2"}
        values: 0 0 1 0x2 1x2
      - series: consul_server_isLeader{job="dc2", instance="t1"}
        values: 1x8
    alert_rule_test:
      - { eval_time: 1m, alertname: PraetorNoLeader, exp_alerts: [] }
      - { eval_time: 2m, alertname: PraetorNoLeader, exp_alerts: [] }
      - { eval_time: 3m, alertname: PraetorNoLeader, exp_alerts: [] }
      - eval_time: 4m
        alertname: PraetorNoLeader
        exp_alerts:
          - exp_labels: { job: dc1, severity: critical }
            exp_annotations:
              summary: "No server of dc1 is the leader, so writes fail."
              runbook: docs/how-to/troubleshooting.md#no-leader
      - { eval_time: 6m, alertname: PraetorNoLeader, exp_alerts: [] }
  - name: only the leader knows the health of the servers
    interval: 1m
    input_series:
      - series: consul_autopilot_healthy{job="dc1", instance="s1"}
        values: 1 0x5 1
      - series: consul_autopilot_healthy{job="dc1", instance="s2"}
        values: NaN NaN NaN NaN NaN NaN NaN NaN
      - series: consul_autopilot_healthy{job="dc2", instance="t1"}
        values: 1x7
      - series: consul_autopilot_healthy{job="dc2", instance="t2"}
        values: NaN NaN NaN NaN NaN NaN NaN NaN
    alert_rule_test:
      - { eval_time: 5m, alertname: PraetorServerUnhealthy, exp_alerts: [] }
      - eval_time: 6m
        alertname: PraetorServerUnhealthy
        exp_alerts:
          - exp_labels: { job: dc1, severity: warning }
            exp_annotations:
              summary: "A server of dc1 is unhealthy. See `praetor operator autopilot state`."
              runbook: docs/how-to/troubleshooting.md#server-lagging
      - { eval_time: 7m, alertname: PraetorServerUnhealthy, exp_alerts: [] }
  - name: only the leader knows the failure tolerance
    interval: 1m
    input_series:
      - series: consul_autopilot_failure_tolerance{job="dc1", instance="s1"}
        values: 1 0x10 1
      - series: consul_autopilot_failure_tolerance{job="dc1", instance="s2"}
        values: NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN
      - series: consul_autopilot_failure_tolerance{job="dc2", instance="t1"}
        values: 1x12
    alert_rule_test:
      - { eval_time: 10m, alertname: PraetorNoFailureTolerance, exp_alerts: [] }
      - eval_time: 11m
        alertname: PraetorNoFailureTolerance
        exp_alerts:
          - exp_labels: { job: dc1, severity: warning }
            exp_annotations:
              summary: "dc1 loses its quorum if one more server fails."
              runbook: docs/how-to/troubleshooting.md#too-few-servers
      - { eval_time: 12m, alertname: PraetorNoFailureTolerance, exp_alerts: [] }
  - name: three elections, as in a rolling restart, are not too many
    interval: 31s
    input_series:
      - series: consul_raft_state_leader{job="dc1", instance="s1"}
        values: 5x20 6x19 7x60
      - series: consul_raft_state_leader{job="dc1", instance="s2"}
        values: 5x24 6x19 7x60
      - series: consul_raft_state_leader{job="dc2", instance="t1"}
        values: 5x20 6x9 7x9 8x60
    alert_rule_test:
      - { eval_time: 22m, alertname: PraetorFrequentElections, exp_alerts: [] }
      - eval_time: 24m
        alertname: PraetorFrequentElections
        exp_alerts:
          - exp_labels: { job: dc1, severity: warning }
            exp_annotations:
              summary: "dc1 elected more than 3 leaders in 15 minutes."
              runbook: docs/how-to/troubleshooting.md#disk-slow
      - { eval_time: 40m, alertname: PraetorFrequentElections, exp_alerts: [] }
  - name: an isolation is reported for 15 minutes
    interval: 1m
    input_series:
      - series: consul_leader_gossip_isolated{job="dc1", instance="s1"}
        values: 0 0 1x18
      - series: consul_leader_gossip_isolated{job="dc1", instance="s2"}
        values: 2x20
    alert_rule_test:
      - { eval_time: 1m, alertname: PraetorLeaderWithoutGossip, exp_alerts: [] }
      - eval_time: 2m
        alertname: PraetorLeaderWithoutGossip
        exp_alerts:
          - exp_labels: { job: dc1, instance: s1, severity: warning }
            exp_annotations:
              summary: "s1 led while it was cut off from gossip, and marked nobody as failed. Check its gossip port."
              runbook: docs/how-to/troubleshooting.md#gossip-unreachable
      - { eval_time: 18m, alertname: PraetorLeaderWithoutGossip, exp_alerts: [] }
  - name: a hold fires at once
    interval: 1m
    input_series:
      - series: consul_leader_replication_held{job="dc2", instance="t1"}
        values: 0 1 0
      - series: consul_leader_replication_held{job="dc2", instance="t2"}
        values: 0x2
      - series: consul_leader_replication_held{job="dc1", instance="s1"}
        values: 0x2
    alert_rule_test:
      - { eval_time: 0m, alertname: PraetorReplicationHeld, exp_alerts: [] }
      - eval_time: 1m
        alertname: PraetorReplicationHeld
        exp_alerts:
          - exp_labels: { job: dc2, severity: critical }
            exp_annotations:
              summary: "The primary of dc2 is another cluster than before, so deletions are not replicated. See `praetor operator federation`."
              runbook: docs/how-to/troubleshooting.md#replication-held
      - { eval_time: 2m, alertname: PraetorReplicationHeld, exp_alerts: [] }
  - name: a service below its minimum fires once for all servers
    interval: 1m
    input_series:
      - series: consul_state_services_below_minimum{job="dc1", instance="s1"}
        values: 0 1 0
      - series: consul_state_services_below_minimum{job="dc1", instance="s2"}
        values: 0 1 0
      - series: consul_state_services_below_minimum{job="dc2", instance="t1"}
        values: 0x2
    alert_rule_test:
      - { eval_time: 0m, alertname: PraetorServiceBelowMinimum, exp_alerts: [] }
      - eval_time: 1m
        alertname: PraetorServiceBelowMinimum
        exp_alerts:
          - exp_labels: { job: dc1, severity: critical }
            exp_annotations:
              summary: "A service in dc1 is below its min_health_percent, so lookups return failing instances. The web UI's overview names it."
              runbook: docs/how-to/troubleshooting.md#below-minimum
      - { eval_time: 2m, alertname: PraetorServiceBelowMinimum, exp_alerts: [] }
  - name: denials of checks and of services fire once for an agent
    interval: 1m
    input_series:
      - series: consul_acl_blocked_check_registration{job="dc1", instance="c1"}
        values: 0 0 1x18
      - series: consul_acl_blocked_service_registration{job="dc1", instance="c1"}
        values: 0x20
      - series: consul_acl_blocked_check_registration{job="dc1", instance="c2"}
        values: 0x20
      - series: consul_acl_blocked_service_registration{job="dc1", instance="c2"}
        values: 0 0 1x18
      - series: consul_acl_blocked_check_registration{job="dc1", instance="c3"}
        values: 0 0 1x18
      - series: consul_acl_blocked_service_registration{job="dc1", instance="c3"}
        values: 0 0 1x18
      - series: consul_acl_blocked_check_registration{job="dc1", instance="c4"}
        values: 7x20
    alert_rule_test:
      - { eval_time: 1m, alertname: PraetorRegistrationDenied, exp_alerts: [] }
      - eval_time: 2m
        alertname: PraetorRegistrationDenied
        exp_alerts:
          - exp_labels: { job: dc1, instance: c1, severity: warning }
            exp_annotations:
              summary: "ACLs deny the token of a service on c1, so its registration is missing or out of date."
              runbook: docs/how-to/troubleshooting.md#service-token-denied
          - exp_labels: { job: dc1, instance: c2, severity: warning }
            exp_annotations:
              summary: "ACLs deny the token of a service on c2, so its registration is missing or out of date."
              runbook: docs/how-to/troubleshooting.md#service-token-denied
          - exp_labels: { job: dc1, instance: c3, severity: warning }
            exp_annotations:
              summary: "ACLs deny the token of a service on c3, so its registration is missing or out of date."
              runbook: docs/how-to/troubleshooting.md#service-token-denied
      - { eval_time: 18m, alertname: PraetorRegistrationDenied, exp_alerts: [] }
  - name: a follower is slow by its 90th percentile
    interval: 1m
    input_series:
      - series: consul_raft_leader_lastContact{job="dc1", instance="s1", quantile="0.9"}
        values: 50 300x5 NaN
      - series: consul_raft_leader_lastContact{job="dc2", instance="t1", quantile="0.9"}
        values: 200x7
      - series: consul_raft_leader_lastContact{job="dc2", instance="t1", quantile="0.99"}
        values: 900x7
    alert_rule_test:
      - { eval_time: 5m, alertname: PraetorSlowFollower, exp_alerts: [] }
      - eval_time: 6m
        alertname: PraetorSlowFollower
        exp_alerts:
          - exp_labels: { job: dc1, instance: s1, quantile: "0.9", severity: warning }
            exp_annotations:
              summary: "A follower last responded to s1 300 ms ago."
              runbook: docs/how-to/troubleshooting.md#server-lagging
      - { eval_time: 7m, alertname: PraetorSlowFollower, exp_alerts: [] }
  - name: commits are slow by their 90th percentile
    interval: 1m
    input_series:
      - series: consul_raft_commitTime{job="dc1", instance="s1", quantile="0.9"}
        values: 50 300x10 NaN
      - series: consul_raft_commitTime{job="dc2", instance="t1", quantile="0.9"}
        values: 250x12
      - series: consul_raft_commitTime{job="dc2", instance="t1", quantile="0.99"}
        values: 900x12
    alert_rule_test:
      - { eval_time: 10m, alertname: PraetorSlowCommits, exp_alerts: [] }
      - eval_time: 11m
        alertname: PraetorSlowCommits
        exp_alerts:
          - exp_labels: { job: dc1, instance: s1, quantile: "0.9", severity: warning }
            exp_annotations:
              summary: "s1 takes 300 ms to commit a write. Check the servers' disks."
              runbook: docs/how-to/troubleshooting.md#disk-slow
      - { eval_time: 12m, alertname: PraetorSlowCommits, exp_alerts: [] }
  - name: lasting rate limiting fires, and one burst does not
    interval: 1m
    input_series:
      - series: consul_rpc_rate_limit_exceeded{job="dc1", instance="s1"}
        values: 0+60x12 720x8
      - series: consul_rpc_rate_limit_exceeded{job="dc1", instance="s2"}
        values: 0x8 900x12
    alert_rule_test:
      - { eval_time: 10m, alertname: PraetorRequestsRateLimited, exp_alerts: [] }
      - eval_time: 11m
        alertname: PraetorRequestsRateLimited
        exp_alerts:
          - exp_labels: { job: dc1, instance: s1, severity: warning }
            exp_annotations:
              summary: "s1 rejects requests because of limits.request_limits."
              runbook: docs/how-to/troubleshooting.md#overloaded
      - { eval_time: 18m, alertname: PraetorRequestsRateLimited, exp_alerts: [] }
  - name: descriptors count only on servers
    interval: 1m
    input_series:
      - series: process_open_fds{job="dc1", instance="s1"}
        values: 100 900x5 100
      - series: process_max_fds{job="dc1", instance="s1"}
        values: 1000x7
      - series: consul_raft_peers{job="dc1", instance="s1"}
        values: 3x7
      - series: process_open_fds{job="dc1", instance="s2"}
        values: 800x7
      - series: process_max_fds{job="dc1", instance="s2"}
        values: 1000x7
      - series: consul_raft_peers{job="dc1", instance="s2"}
        values: 3x7
      - series: process_open_fds{job="dc1", instance="c1"}
        values: 990x7
      - series: process_max_fds{job="dc1", instance="c1"}
        values: 1000x7
    alert_rule_test:
      - { eval_time: 5m, alertname: PraetorFileDescriptorsLow, exp_alerts: [] }
      - eval_time: 6m
        alertname: PraetorFileDescriptorsLow
        exp_alerts:
          - exp_labels: { job: dc1, instance: s1, severity: warning }
            exp_annotations:
              summary: "s1 uses 90% of its file descriptors."
              runbook: docs/how-to/troubleshooting.md#descriptors-low
      - { eval_time: 7m, alertname: PraetorFileDescriptorsLow, exp_alerts: [] }
  - name: the short-lived certificates of clients do not count
    interval: 1m
    input_series:
      - series: consul_agent_tls_cert_expiry{job="dc1", instance="s1"}
        values: 518400x10 31536000
      - series: consul_raft_peers{job="dc1", instance="s1"}
        values: 3x11
      - series: consul_agent_tls_cert_expiry{job="dc1", instance="s2"}
        values: 604800x11
      - series: consul_raft_peers{job="dc1", instance="s2"}
        values: 3x11
      - series: consul_agent_tls_cert_expiry{job="dc1", instance="c1"}
        values: 172800x11
    alert_rule_test:
      - { eval_time: 9m, alertname: PraetorAgentCertificateExpiring, exp_alerts: [] }
      - eval_time: 10m
        alertname: PraetorAgentCertificateExpiring
        exp_alerts:
          - exp_labels: { job: dc1, instance: s1, severity: warning }
            exp_annotations:
              summary: "A TLS certificate of s1 expires in 6 days."
              runbook: docs/how-to/troubleshooting.md#certificate-expiring
      - { eval_time: 11m, alertname: PraetorAgentCertificateExpiring, exp_alerts: [] }
  - name: a new root certificate ends the alert, whatever a former leader exports
    interval: 1m
    input_series:
      - series: consul_mesh_active_root_ca_expiry{job="dc1", instance="s1"}
        values: 2505600x10 31536000
      - series: consul_server_isLeader{job="dc1", instance="s1"}
        values: 1x11
      - series: consul_mesh_active_root_ca_expiry{job="dc1", instance="s2"}
        values: 2505600x11
      - series: consul_server_isLeader{job="dc1", instance="s2"}
        values: 0x11
      - series: consul_mesh_active_root_ca_expiry{job="dc2", instance="t1"}
        values: 2592000x11
      - series: consul_server_isLeader{job="dc2", instance="t1"}
        values: 1x11
    alert_rule_test:
      - { eval_time: 9m, alertname: PraetorMeshRootExpiring, exp_alerts: [] }
      - eval_time: 10m
        alertname: PraetorMeshRootExpiring
        exp_alerts:
          - exp_labels: { job: dc1, severity: warning }
            exp_annotations:
              summary: "The mesh's root CA certificate expires in 29 days."
              runbook: docs/how-to/troubleshooting.md#ca-expiring
      - { eval_time: 11m, alertname: PraetorMeshRootExpiring, exp_alerts: [] }
  - name: a new signing certificate ends the alert, whatever a former leader exports
    interval: 1m
    input_series:
      - series: consul_mesh_active_signing_ca_expiry{job="dc1", instance="s1"}
        values: 518400x10 31536000
      - series: consul_server_isLeader{job="dc1", instance="s1"}
        values: 1x11
      - series: consul_mesh_active_signing_ca_expiry{job="dc1", instance="s2"}
        values: 518400x11
      - series: consul_server_isLeader{job="dc1", instance="s2"}
        values: 0x11
      - series: consul_mesh_active_signing_ca_expiry{job="dc2", instance="t1"}
        values: 604800x11
      - series: consul_server_isLeader{job="dc2", instance="t1"}
        values: 1x11
    alert_rule_test:
      - { eval_time: 9m, alertname: PraetorMeshSigningCAExpiring, exp_alerts: [] }
      - eval_time: 10m
        alertname: PraetorMeshSigningCAExpiring
        exp_alerts:
          - exp_labels: { job: dc1, severity: critical }
            exp_annotations:
              summary: "The mesh's signing CA certificate in dc1 expires in 6 days."
              runbook: docs/how-to/troubleshooting.md#ca-expiring
      - { eval_time: 11m, alertname: PraetorMeshSigningCAExpiring, exp_alerts: [] }
  # The names and labels below are those that Envoy and the built-in proxy export, without the labels that no rule uses.
  - name: errors count where a service receives them, in each partition
    interval: 1m
    input_series:
      - series: envoy_http_downstream_rq_xx{consul_source_service="api", consul_source_partition="shop", envoy_http_conn_manager_prefix="public_listener", envoy_response_code_class="5"}
        values: 0+60x7 420x7
      - series: envoy_http_downstream_rq_xx{consul_source_service="api", consul_source_partition="shop", envoy_http_conn_manager_prefix="permissive_public_listener", envoy_response_code_class="2"}
        values: 0+540x15
      - series: envoy_http_downstream_rq_xx{consul_source_service="api", consul_source_partition="default", envoy_http_conn_manager_prefix="public_listener", envoy_response_code_class="2"}
        values: 0+6000x15
      - series: envoy_http_downstream_rq_xx{consul_source_service="web", envoy_http_conn_manager_prefix="public_listener", envoy_response_code_class="5"}
        values: 0+24x15
      - series: envoy_http_downstream_rq_xx{consul_source_service="web", envoy_http_conn_manager_prefix="public_listener", envoy_response_code_class="4"}
        values: 0+576x15
      - series: envoy_http_downstream_rq_xx{consul_source_service="web", envoy_http_conn_manager_prefix="upstream", envoy_response_code_class="5"}
        values: 0+600x15
      - series: envoy_http_downstream_rq_xx{consul_source_service="idle", envoy_http_conn_manager_prefix="public_listener", envoy_response_code_class="5"}
        values: 9x15
    alert_rule_test:
      - { eval_time: 5m, alertname: PraetorServiceErrors, exp_alerts: [] }
      - eval_time: 6m
        alertname: PraetorServiceErrors
        exp_alerts:
          - exp_labels: { consul_source_partition: shop, consul_source_service: api, severity: critical }
            exp_annotations:
              summary: "api answers 10% of its requests with a 5xx status."
              runbook: docs/how-to/troubleshooting.md#service-errors
      - { eval_time: 13m, alertname: PraetorServiceErrors, exp_alerts: [] }
  - name: latency counts where a service receives requests
    interval: 1m
    input_series:
      - series: envoy_http_downstream_rq_time_bucket{consul_source_service="api", envoy_http_conn_manager_prefix="public_listener", le="2500"}
        values: 0+588x12 7656+600x8
      - series: envoy_http_downstream_rq_time_bucket{consul_source_service="api", envoy_http_conn_manager_prefix="public_listener", le="5000"}
        values: 0+600x21
      - series: envoy_http_downstream_rq_time_bucket{consul_source_service="api", envoy_http_conn_manager_prefix="public_listener", le="+Inf"}
        values: 0+600x21
      - series: envoy_http_downstream_rq_time_bucket{consul_source_service="web", envoy_http_conn_manager_prefix="public_listener", le="2500"}
        values: 0+597x21
      - series: envoy_http_downstream_rq_time_bucket{consul_source_service="web", envoy_http_conn_manager_prefix="public_listener", le="5000"}
        values: 0+600x21
      - series: envoy_http_downstream_rq_time_bucket{consul_source_service="web", envoy_http_conn_manager_prefix="public_listener", le="+Inf"}
        values: 0+600x21
      - series: envoy_http_downstream_rq_time_bucket{consul_source_service="web", envoy_http_conn_manager_prefix="upstream", le="2500"}
        values: 0x21
      - series: envoy_http_downstream_rq_time_bucket{consul_source_service="web", envoy_http_conn_manager_prefix="upstream", le="5000"}
        values: 0+600x21
      - series: envoy_http_downstream_rq_time_bucket{consul_source_service="web", envoy_http_conn_manager_prefix="upstream", le="+Inf"}
        values: 0+600x21
    alert_rule_test:
      - { eval_time: 10m, alertname: PraetorServiceSlow, exp_alerts: [] }
      - eval_time: 11m
        alertname: PraetorServiceSlow
        exp_alerts:
          - exp_labels: { consul_source_service: api, severity: warning }
            exp_annotations:
              summary: "The p99 latency of api is 3.75k ms."
              runbook: docs/how-to/troubleshooting.md#service-slow
      - { eval_time: 18m, alertname: PraetorServiceSlow, exp_alerts: [] }
  - name: a lasting lack of instances fires, and one failed call does not
    interval: 1m
    input_series:
      - series: envoy_cluster_upstream_cx_none_healthy{consul_source_service="web", consul_destination_service="api", consul_destination_service_subset="v2"}
        values: 0+1x8 8x7
      - series: envoy_cluster_upstream_cx_none_healthy{consul_source_service="web", consul_destination_service="db"}
        values: 0 1x15
      - series: envoy_cluster_upstream_cx_none_healthy{consul_source_service="web", envoy_cluster_name="local_app"}
        values: 0+1x16
    alert_rule_test:
      - { eval_time: 6m, alertname: PraetorNoHealthyUpstream, exp_alerts: [] }
      - eval_time: 7m
        alertname: PraetorNoHealthyUpstream
        exp_alerts:
          - exp_labels: { consul_source_service: web, consul_destination_service: api, consul_destination_service_subset: v2, severity: critical }
            exp_annotations:
              summary: "web finds no healthy instance of api v2."
              runbook: docs/how-to/troubleshooting.md#no-healthy-upstream
      - { eval_time: 14m, alertname: PraetorNoHealthyUpstream, exp_alerts: [] }
  - name: each limit fires, also on proxies without a counter for concurrent requests
    interval: 1m
    input_series:
      - series: envoy_cluster_upstream_cx_overflow{consul_source_service="web", consul_destination_service="db"}
        values: 0+60x12 720x7
      - series: envoy_cluster_upstream_rq_pending_overflow{consul_source_service="web", consul_destination_service="db"}
        values: 0x20
      - series: envoy_cluster_upstream_cx_overflow{consul_source_service="web", consul_destination_service="api"}
        values: 0x20
      - series: envoy_cluster_upstream_rq_pending_overflow{consul_source_service="web", consul_destination_service="api"}
        values: 0+60x12 720x7
      - series: envoy_cluster_upstream_cx_overflow{consul_source_service="web", consul_destination_service="grpc"}
        values: 0x20
      - series: envoy_cluster_upstream_rq_pending_overflow{consul_source_service="web", consul_destination_service="grpc"}
        values: 0x20
      - series: envoy_cluster_upstream_rq_active_overflow{consul_source_service="web", consul_destination_service="grpc"}
        values: 0+60x12 720x7
      - series: envoy_cluster_upstream_cx_overflow{consul_source_service="web", consul_destination_service="burst"}
        values: 0x8 50x11
      - series: envoy_cluster_upstream_rq_pending_overflow{consul_source_service="web", consul_destination_service="burst"}
        values: 0x20
      - series: envoy_cluster_upstream_rq_active_overflow{consul_source_service="web", consul_destination_service="burst"}
        values: 0x20
      - series: envoy_cluster_upstream_cx_overflow{consul_source_service="web", envoy_cluster_name="local_app"}
        values: 0+60x12 720x7
      - series: envoy_cluster_upstream_rq_pending_overflow{consul_source_service="web", envoy_cluster_name="local_app"}
        values: 0+60x12 720x7
    alert_rule_test:
      - { eval_time: 10m, alertname: PraetorConnectionLimitReached, exp_alerts: [] }
      - eval_time: 11m
        alertname: PraetorConnectionLimitReached
        exp_alerts:
          - exp_labels: { consul_source_service: web, consul_destination_service: db, severity: warning }
            exp_annotations:
              summary: "web drops or delays calls to db because of connection limits."
              runbook: docs/how-to/troubleshooting.md#connection-limit-reached
          - exp_labels: { consul_source_service: web, consul_destination_service: api, severity: warning }
            exp_annotations:
              summary: "web drops or delays calls to api because of connection limits."
              runbook: docs/how-to/troubleshooting.md#connection-limit-reached
          - exp_labels: { consul_source_service: web, consul_destination_service: grpc, severity: warning }
            exp_annotations:
              summary: "web drops or delays calls to grpc because of connection limits."
              runbook: docs/how-to/troubleshooting.md#connection-limit-reached
      - { eval_time: 18m, alertname: PraetorConnectionLimitReached, exp_alerts: [] }
  - name: denials of HTTP requests and of TCP connections fire
    interval: 1m
    input_series:
      - series: envoy_http_rbac_denied{consul_source_service="api", envoy_http_conn_manager_prefix="public_listener"}
        values: 0+600x12 7200x7
      - series: envoy_rbac_denied{consul_source_service="api", envoy_rbac_prefix="connect_authz"}
        values: 0x20
      - series: envoy_rbac_denied{consul_source_service="db", envoy_rbac_prefix="connect_authz"}
        values: 0+600x12 7200x7
      - series: envoy_http_rbac_denied{consul_source_service="web", envoy_http_conn_manager_prefix="public_listener"}
        values: 0+30x20
      - series: envoy_rbac_denied{consul_source_service="gateway", envoy_rbac_prefix="listener_access"}
        values: 0+600x12 7200x7
      - series: envoy_http_rbac_denied{envoy_http_conn_manager_prefix="foreign"}
        values: 0+600x12 7200x7
    alert_rule_test:
      - { eval_time: 10m, alertname: PraetorRequestsDenied, exp_alerts: [] }
      - eval_time: 11m
        alertname: PraetorRequestsDenied
        exp_alerts:
          - exp_labels: { consul_source_service: api, severity: warning }
            exp_annotations:
              summary: "Intentions deny 10 requests or connections per second to api."
              runbook: docs/how-to/troubleshooting.md#requests-denied
          - exp_labels: { consul_source_service: db, severity: warning }
            exp_annotations:
              summary: "Intentions deny 10 requests or connections per second to db."
              runbook: docs/how-to/troubleshooting.md#requests-denied
      - { eval_time: 18m, alertname: PraetorRequestsDenied, exp_alerts: [] }
  - name: a proxy may lose its agent for a restart
    interval: 1m
    input_series:
      - series: envoy_control_plane_connected_state{consul_source_service="web", instance="p1"}
        values: 1 0x5 1
      - series: envoy_control_plane_connected_state{consul_source_service="web", instance="p2"}
        values: 1 0 0 1 0x3
      - series: envoy_control_plane_connected_state{instance="foreign"}
        values: 0x7
    alert_rule_test:
      - { eval_time: 5m, alertname: PraetorProxyDisconnected, exp_alerts: [] }
      - eval_time: 6m
        alertname: PraetorProxyDisconnected
        exp_alerts:
          - exp_labels: { consul_source_service: web, instance: p1, severity: warning }
            exp_annotations:
              summary: "The proxy of web at p1 gets no configuration or certificates."
              runbook: docs/how-to/troubleshooting.md#proxy-stale
      - { eval_time: 7m, alertname: PraetorProxyDisconnected, exp_alerts: [] }
  - name: a rejected listener, cluster or route is reported for 10 minutes
    interval: 1m
    input_series:
      - series: envoy_listener_manager_lds_update_rejected{consul_source_service="web", instance="p1"}
        values: 0 0 1x12
      - series: envoy_cluster_manager_cds_update_rejected{consul_source_service="web", instance="p1"}
        values: 0x14
      - series: envoy_listener_manager_lds_update_rejected{consul_source_service="web", instance="p2"}
        values: 0x14
      - series: envoy_cluster_manager_cds_update_rejected{consul_source_service="web", instance="p2"}
        values: 0 0 1x12
      - series: envoy_listener_manager_lds_update_rejected{consul_source_service="web", instance="p3"}
        values: 0x14
      - series: envoy_cluster_manager_cds_update_rejected{consul_source_service="web", instance="p3"}
        values: 0x14
      - series: envoy_http_rds_update_rejected{consul_source_service="web", instance="p3", envoy_http_conn_manager_prefix="public_listener"}
        values: 0 0 1x12
      - series: envoy_listener_manager_lds_update_rejected{consul_source_service="web", instance="p4"}
        values: 3x14
      - series: envoy_cluster_manager_cds_update_rejected{consul_source_service="web", instance="p4"}
        values: 0x14
      - series: envoy_http_rds_update_rejected{consul_source_service="web", instance="p4", envoy_http_conn_manager_prefix="public_listener"}
        values: 0x14
    alert_rule_test:
      - { eval_time: 1m, alertname: PraetorProxyRejectsConfiguration, exp_alerts: [] }
      - eval_time: 2m
        alertname: PraetorProxyRejectsConfiguration
        exp_alerts:
          - exp_labels: { consul_source_service: web, instance: p1, severity: warning }
            exp_annotations:
              summary: "The proxy of web at p1 rejected a listener, route or cluster. See `praetor connect status`."
              runbook: docs/how-to/troubleshooting.md#proxy-rejected
          - exp_labels: { consul_source_service: web, instance: p2, severity: warning }
            exp_annotations:
              summary: "The proxy of web at p2 rejected a listener, route or cluster. See `praetor connect status`."
              runbook: docs/how-to/troubleshooting.md#proxy-rejected
          - exp_labels: { consul_source_service: web, instance: p3, severity: warning }
            exp_annotations:
              summary: "The proxy of web at p3 rejected a listener, route or cluster. See `praetor connect status`."
              runbook: docs/how-to/troubleshooting.md#proxy-rejected
      - { eval_time: 13m, alertname: PraetorProxyRejectsConfiguration, exp_alerts: [] }
