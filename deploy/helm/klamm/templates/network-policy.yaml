{{- $policy := .Values.networkPolicy }}
{{- if $policy.enabled }}
{{- /* An empty list would admit every address, so it stands for the pods of this namespace. */}}
{{- $namespace := list (dict "podSelector" dict) }}
{{- $own := list }}
{{- range list "node" "console" "mirror" "check" "scale" "provision" }}
{{- $own = append $own (dict "podSelector" (dict "matchLabels" (include "klamm.selector" (list $ .) | fromJson))) }}
{{- end }}
{{- range $component, $exists := dict "node" true "console" .Values.console.enabled "mirror" .Values.mirror.enabled }}
{{- if $exists }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "klamm.metadata" (list $ $component) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{ include "klamm.selector" (list $ $component) }}
  policyTypes: [Ingress]
  ingress:
    {{- if eq $component "console" }}
    - ports: [{port: 8080}]
      from: {{ $policy.console | default $namespace | toJson }}
    {{- else }}
    - ports: [{port: 9190}]
      from: {{ $policy.metrics | default $namespace | toJson }}
    {{- end }}
    {{- if eq $component "node" }}
    - ports: [{port: 9093}]
      from: [{{ first $own | toJson }}]
    - ports: [{port: 9092}, {port: 8081}]
      from: {{ concat $own ($policy.clients | default $namespace) | toJson }}
    {{- if $.Values.externalAccess.enabled }}
    # Kubernetes may replace the addresses of outside clients, so these ports admit all.
    - ports: [{port: 9094}, {port: 8081}]
    {{- end }}
    {{- end }}
{{- end }}
{{- end }}
{{- end }}
