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
      - eval_time: 1m
        alertname: PraetorWarning
        exp_alerts: []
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
