{{/* The names and addresses that several objects share. */}}

{{- define "klamm.name" -}}
{{ .Values.fullnameOverride | default .Release.Name }}
{{- end }}

{{/* The ServiceAccount of the nodes, if they need one. */}}
{{- define "klamm.account" -}}
{{- $isNeeded := or .Values.rbac.create .Values.serviceAccount.annotations }}
{{- .Values.serviceAccount.name | default (ternary "" (include "klamm.name" .) (empty $isNeeded)) }}
{{- end }}

{{- define "klamm.nodeSecret" -}}
{{ .Values.existingSecret | default (print (include "klamm.name" .) "-nodes") }}
{{- end }}

{{- define "klamm.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (print (include "klamm.name" .) "-tls") }}
{{- end }}

{{- define "klamm.externalTlsSecret" -}}
{{ if .Values.externalAccess.enabled }}{{ .Values.externalAccess.tlsSecret | default "" }}{{ end }}
{{- end }}

{{- define "klamm.authSecret" -}}
{{ .Values.auth.existingSecret | default (print (include "klamm.name" .) "-admin") }}
{{- end }}

{{- define "klamm.protocol" -}}
{{ ternary "SASL_" "" .Values.auth.enabled }}{{ ternary "SSL" "PLAINTEXT" .Values.tls.enabled }}
{{- end }}

{{/* A list with one item for each controller: the format, with the id, the name and the namespace as arguments. */}}
{{- define "klamm.controllers" -}}
{{- $root := index . 0 }}
{{- $items := list }}
{{- range until (min 3 $root.Values.replicaCount | int) }}
{{- $items = append $items (printf (index $ 1) . (include "klamm.name" $root) $root.Release.Namespace) }}
{{- end }}
{{- join "," $items }}
{{- end }}

{{/* The host at which clients outside Kubernetes reach each node, as JSON. */}}
{{- define "klamm.externalHosts" -}}
{{- $access := .Values.externalAccess }}
{{- $hosts := list }}
{{- range until (ternary (int .Values.replicaCount) 0 $access.enabled) }}
{{- if lt . (len $access.hosts) }}
{{- $hosts = append $hosts (index $access.hosts .) }}
{{- else }}
{{- $hosts = append $hosts (replace "{id}" (toString .) $access.host) }}
{{- end }}
{{- end }}
{{- toJson $hosts }}
{{- end }}
