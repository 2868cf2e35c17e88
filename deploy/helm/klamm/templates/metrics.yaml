{{- if .Values.metrics.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "klamm.metadata" (list . "node" (pick .Values.metrics "labels")) | nindent 2 }}
spec:
  selector:
    matchLabels: {{ include "klamm.selector" (list . "node") }}
  endpoints:
    - port: metrics
      # The alerts and the dashboard know the nodes by this name.
      relabelings:
        - {action: replace, targetLabel: job, replacement: klamm}
        - {action: replace, targetLabel: klamm_cluster, replacement: {{ include "klamm.name" . | quote }}}
        {{- if .Values.metrics.kafkaNames }}
        # Strimzi's dashboards select by these.
        - {action: replace, targetLabel: strimzi_io_cluster, replacement: {{ include "klamm.name" . | quote }}}
        - {action: replace, targetLabel: kubernetes_pod_name, sourceLabels: [pod]}
        {{- end }}
{{- end }}
{{- if or .Values.metrics.alerts .Values.metrics.kafkaNames }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "klamm.metadata" (list . "node" (pick .Values.metrics "labels")) | nindent 2 }}
spec:
  {{- $groups := list }}
  {{- range $file, $isWanted := dict "alerts" .Values.metrics.alerts "kafka-names" .Values.metrics.kafkaNames }}
  {{- if $isWanted }}
  {{- $groups = concat $groups ($.Files.Get (printf "files/%s.yml" $file) | fromYaml).groups }}
  {{- end }}
  {{- end }}
  groups: {{- toYaml $groups | nindent 4 }}
{{- end }}
