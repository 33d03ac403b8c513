# Alerts for the proxies of a Praetor mesh: Envoy, or the built-in one.
groups:
  - name: praetor-mesh
    rules:
      - alert: PraetorServiceErrors
        expr: >-
          sum by (consul_source_datacenter, consul_source_partition, consul_source_namespace, consul_source_service)
            (rate(envoy_http_downstream_rq_xx{envoy_http_conn_manager_prefix=~".*public_listener",envoy_response_code_class="5"}[5m]))
          / sum by (consul_source_datacenter, consul_source_partition, consul_source_namespace, consul_source_service)
            (rate(envoy_http_downstream_rq_xx{envoy_http_conn_manager_prefix=~".*public_listener"}[5m]))
          > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.consul_source_service }} answers {{ $value | humanizePercentage }} of its requests with a 5xx status."
          runbook: docs/how-to/troubleshooting.md#service-errors
      - alert: PraetorServiceSlow
        expr: >-
          histogram_quantile(0.99, sum by (le, consul_source_datacenter, consul_source_partition, consul_source_namespace, consul_source_service)
            (rate(envoy_http_downstream_rq_time_bucket{envoy_http_conn_manager_prefix=~".*public_listener"}[5m])))
          > 2500
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The p99 latency of {{ $labels.consul_source_service }} is {{ $value | humanize }} ms."
          runbook: docs/how-to/troubleshooting.md#service-slow
      - alert: PraetorNoHealthyUpstream
        expr: >-
          sum by (consul_source_datacenter, consul_source_partition, consul_source_namespace, consul_source_service, consul_destination_service, consul_destination_service_subset)
            (rate(envoy_cluster_upstream_cx_none_healthy{consul_destination_service!=""}[5m]))
          > 0
        for: 6m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.consul_source_service }} finds no healthy instance of {{ $labels.consul_destination_service }} {{ $labels.consul_destination_service_subset }}."
          runbook: docs/how-to/troubleshooting.md#no-healthy-upstream
      - alert: PraetorConnectionLimitReached
        # The three limits have a counter each. Only recent releases of Envoy count concurrent requests separately.
        expr: >-
          sum by (consul_source_datacenter, consul_source_partition, consul_source_namespace, consul_source_service, consul_destination_service)
            (rate(envoy_cluster_upstream_cx_overflow{consul_destination_service!=""}[5m])
            + rate(envoy_cluster_upstream_rq_pending_overflow[5m])
            + (rate(envoy_cluster_upstream_rq_active_overflow[5m]) or 0 * rate(envoy_cluster_upstream_cx_overflow[5m])))
          > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.consul_source_service }} drops or delays calls to {{ $labels.consul_destination_service }} because of connection limits."
          runbook: docs/how-to/troubleshooting.md#connection-limit-reached
      - alert: PraetorRequestsDenied
        expr: >-
          sum by (consul_source_datacenter, consul_source_partition, consul_source_namespace, consul_source_service)
            (rate(envoy_http_rbac_denied{consul_source_service!=""}[5m])
            or rate(envoy_rbac_denied{consul_source_service!="",envoy_rbac_prefix="connect_authz"}[5m]))
          > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Intentions deny {{ $value | humanize }} requests or connections per second to {{ $labels.consul_source_service }}."
          runbook: docs/how-to/troubleshooting.md#requests-denied
      - alert: PraetorProxyDisconnected
        expr: envoy_control_plane_connected_state{consul_source_service!=""} < 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The proxy of {{ $labels.consul_source_service }} at {{ $labels.instance }} gets no configuration or certificates."
          runbook: docs/how-to/troubleshooting.md#proxy-stale
      - alert: PraetorProxyRejectsConfiguration
        expr: >-
          sum by (job, instance, consul_source_datacenter, consul_source_partition, consul_source_namespace, consul_source_service)
            (increase(envoy_listener_manager_lds_update_rejected{consul_source_service!=""}[10m])
            + increase(envoy_cluster_manager_cds_update_rejected{consul_source_service!=""}[10m])
            or increase(envoy_http_rds_update_rejected{consul_source_service!=""}[10m]))
          > 0
        labels: { severity: warning }
        annotations:
          summary: "The proxy of {{ $labels.consul_source_service }} at {{ $labels.instance }} rejected a listener, route or cluster. See `praetor connect status`."
          runbook: docs/how-to/troubleshooting.md#proxy-rejected
