# Alerts for Praetor servers. They need `telemetry { disable_hostname = true }` and one scrape job per datacenter.
groups:
  - name: praetor-servers
    rules:
      - alert: PraetorCritical
        expr: max by (job, kind) (consul_doctor_findings{severity="critical"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has the finding {{ $labels.kind }}. Run `praetor doctor`."
          runbook: "docs/how-to/troubleshooting.md#{{ $labels.kind }}"
      - alert: PraetorWarning
        expr: max by (job, kind) (consul_doctor_findings{severity="warning"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has the finding {{ $labels.kind }}. Run `praetor doctor`."
          runbook: "docs/how-to/troubleshooting.md#{{ $labels.kind }}"
      - alert: PraetorNoLeader
        expr: max by (job) (consul_server_isLeader) < 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No server of {{ $labels.job }} is the leader, so writes fail."
          runbook: docs/how-to/troubleshooting.md#no-leader
      - alert: PraetorServerUnhealthy
        expr: min by (job) (consul_autopilot_healthy) < 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A server of {{ $labels.job }} is unhealthy. See `praetor operator autopilot state`."
          runbook: docs/how-to/troubleshooting.md#server-lagging
      - alert: PraetorNoFailureTolerance
        expr: min by (job) (consul_autopilot_failure_tolerance) < 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} loses its quorum if one more server fails."
          runbook: docs/how-to/troubleshooting.md#too-few-servers
      - alert: PraetorFrequentElections
        # `increase` extrapolates, and makes a little more than 3 of 3.
        expr: round(sum by (job) (increase(consul_raft_state_leader[15m]))) > 3
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} elected more than 3 leaders in 15 minutes."
          runbook: docs/how-to/troubleshooting.md#disk-slow
      - alert: PraetorLeaderWithoutGossip
        expr: increase(consul_leader_gossip_isolated[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} led while it was cut off from gossip, and marked nobody as failed. Check its gossip port."
          runbook: docs/how-to/troubleshooting.md#gossip-unreachable
      - alert: PraetorReplicationHeld
        expr: max by (job) (consul_leader_replication_held) > 0
        labels: { severity: critical }
        annotations:
          summary: "The primary of {{ $labels.job }} is another cluster than before, so deletions are not replicated. See `praetor operator federation`."
          runbook: docs/how-to/troubleshooting.md#replication-held
      - alert: PraetorServiceBelowMinimum
        expr: max by (job) (consul_state_services_below_minimum) > 0
        labels: { severity: critical }
        annotations:
          summary: "A service in {{ $labels.job }} is below its min_health_percent, so lookups return failing instances. The web UI's overview names it."
          runbook: docs/how-to/troubleshooting.md#below-minimum
      - alert: PraetorRegistrationDenied
        expr: increase(consul_acl_blocked_check_registration[15m]) > 0 or increase(consul_acl_blocked_service_registration[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "ACLs deny the token of a service on {{ $labels.instance }}, so its registration is missing or out of date."
          runbook: docs/how-to/troubleshooting.md#service-token-denied
      - alert: PraetorSlowFollower
        expr: consul_raft_leader_lastContact{quantile="0.9"} > 200
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A follower last responded to {{ $labels.instance }} {{ $value | humanize }} ms ago."
          runbook: docs/how-to/troubleshooting.md#server-lagging
      - alert: PraetorSlowCommits
        expr: consul_raft_commitTime{quantile="0.9"} > 250
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} takes {{ $value | humanize }} ms to commit a write. Check the servers' disks."
          runbook: docs/how-to/troubleshooting.md#disk-slow
      - alert: PraetorRequestsRateLimited
        expr: rate(consul_rpc_rate_limit_exceeded[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} rejects requests because of limits.request_limits."
          runbook: docs/how-to/troubleshooting.md#overloaded
      - alert: PraetorFileDescriptorsLow
        expr: (process_open_fds / process_max_fds and on (job, instance) consul_raft_peers) > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors."
          runbook: docs/how-to/troubleshooting.md#descriptors-low
      - alert: PraetorAgentCertificateExpiring
        expr: (consul_agent_tls_cert_expiry and on (job, instance) consul_raft_peers) / 86400 < 7
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A TLS certificate of {{ $labels.instance }} expires in {{ $value | humanize }} days."
          runbook: docs/how-to/troubleshooting.md#certificate-expiring
      - alert: PraetorMeshRootExpiring
        # A former leader keeps exporting its last value, also after a rotation.
        expr: min by (job) (consul_mesh_active_root_ca_expiry and on (job, instance) consul_server_isLeader == 1) / 86400 < 30
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The mesh's root CA certificate expires in {{ $value | humanize }} days."
          runbook: docs/how-to/troubleshooting.md#ca-expiring
      - alert: PraetorMeshSigningCAExpiring
        expr: min by (job) (consul_mesh_active_signing_ca_expiry and on (job, instance) consul_server_isLeader == 1) / 86400 < 7
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "The mesh's signing CA certificate in {{ $labels.job }} expires in {{ $value | humanize }} days."
          runbook: docs/how-to/troubleshooting.md#ca-expiring
