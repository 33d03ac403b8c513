{{- $v := include "consul.values" . | fromJson }}
{{- if and $v.connectInject.enabled ($v.connectInject.cni).enabled }}
{{- $c := $v.connectInject.cni }}
{{- $this := dict "root" . "component" "cni" "cluster" true }}
{{- $namespace := $c.namespace | default .Release.Namespace }}
{{- $metadata := printf "%s\n  namespace: %q" (include "consul.metadata" $this) $namespace }}
{{- $log := include "consul.log" (dict "root" . "logLevel" $c.logLevel) | fromJson }}
{{- /* The agent uses no Kubernetes API. The account exists so that a security policy can grant it privileges. */}}
apiVersion: v1
kind: ServiceAccount
{{ $metadata }}
automountServiceAccountToken: false
{{- /* Some clusters admit a critical priority class into other namespaces only with a quota for it. */}}
{{- if ne $namespace "kube-system" }}
---
apiVersion: v1
kind: ResourceQuota
{{ $metadata }}
spec:
  hard: {pods: {{ int $c.resourceQuota.pods | quote }}}
  scopeSelector:
    matchExpressions:
      - {scopeName: PriorityClass, operator: In, values: [system-node-critical]}
{{- end }}
---
apiVersion: apps/v1
kind: DaemonSet
{{ $metadata }}
spec:
  {{- with include "consul.block" (dict "root" . "value" $c.updateStrategy) }}
  updateStrategy: {{- nindent 4 . }}
  {{- end }}
  selector:
    matchLabels: {{- include "consul.selector" $this | nindent 6 }}
  template:
    {{- include "consul.podMetadata" (dict "root" . "component" "cni" "settings" dict) | nindent 4 }}
    spec:
      {{- $settings := dict "hostNetwork" true "dnsPolicy" "Default" "priorityClassName" "system-node-critical"
            "nodeSelector" (dict "kubernetes.io/os" "linux") "tolerations" ($c.tolerations | default (list (dict "operator" "Exists")))
            "securityContext" (dict "runAsNonRoot" false) }}
      {{- include "consul.podSpec" (dict "root" . "account" "cni" "settings" $settings) | nindent 6 }}
      terminationGracePeriodSeconds: 10
      containers:
        - name: cni
          {{- include "consul.container" (dict "root" . "images" (list $v.global.imageK8S) "resources" $c.resources
                "securityContext" (dict "privileged" true "runAsUser" 0 "runAsGroup" 0 "readOnlyRootFilesystem" true)) | nindent 10 }}
          command:
            - praetor-k8s
            - cni
            - --netns-dir=/node/netns
            {{- if not $c.multus }}
            - --net-dir=/node/net.d
            - --root-dir=/node/root
            - {{ printf "--bin-dir=%s" $c.cniBinDir | quote }}
            {{- end }}
            - --log-level={{ $log.level }}
            {{- if $log.json }}
            - --log-json
            {{- end }}
          startupProbe:
            exec: {command: [praetor-k8s, cni-ready, --iptables]}
            periodSeconds: 2
            timeoutSeconds: 30
            failureThreshold: 150
          readinessProbe:
            exec: {command: [praetor-k8s, cni-ready]}
            periodSeconds: 10
            timeoutSeconds: 10
          volumeMounts:
            - {name: netns, mountPath: /node/netns, mountPropagation: HostToContainer, readOnly: true}
            {{- if not $c.multus }}
            - {name: root, mountPath: /node/root, mountPropagation: HostToContainer, readOnly: true}
            - {name: net, mountPath: /node/net.d}
            - {name: bin, mountPath: {{ quote $c.cniBinDir }}}
            {{- end }}
      volumes:
        - {name: netns, hostPath: {path: /var/run/netns, type: DirectoryOrCreate}}
        {{- if not $c.multus }}
        - {name: root, hostPath: {path: /}}
        - {name: net, hostPath: {path: {{ quote $c.cniNetDir }}}}
        - {name: bin, hostPath: {path: {{ quote $c.cniBinDir }}}}
        {{- end }}
{{- end }}
