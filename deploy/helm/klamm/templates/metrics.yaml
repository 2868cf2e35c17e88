{{- $name := include "klamm.name" . }}
{{- $labels := merge (deepCopy .Values.metrics.labels) (dict "app.kubernetes.io/name" $name) }}
{{- if .Values.metrics.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ quote $name }}
  labels: {{ toJson $labels }}
spec:
  selector:
    matchLabels: {{ include "klamm.labels" $name }}
  endpoints:
    - port: metrics
      # The alerts and the dashboard know the nodes by this name.
      relabelings:
        - {action: replace, targetLabel: job, replacement: klamm}
{{- end }}
{{- if .Values.metrics.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ quote $name }}
  labels: {{ toJson $labels }}
spec:
  {{- .Files.Get "files/alerts.yml" | trim | nindent 2 }}
{{- end }}
