{{/* The names and addresses that several objects share. */}}

{{- define "klamm.name" -}}
{{ .Values.fullnameOverride | default .Release.Name }}
{{- end }}

{{/* The one label of an object or selector. It has no version, since Kubernetes refuses to change a selector. */}}
{{- define "klamm.labels" -}}
{app.kubernetes.io/name: {{ quote . }}}
{{- end }}

{{- define "klamm.metadata" -}}
name: {{ quote . }}
labels: {{ include "klamm.labels" . }}
{{- end }}

{{- define "klamm.nodeSecret" -}}
{{ .Values.existingSecret | default (print (include "klamm.name" .) "-nodes") }}
{{- end }}

{{- define "klamm.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (print (include "klamm.name" .) "-tls") }}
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

{{/* The host at which clients outside Kubernetes reach a node. The arguments are the root and the id. */}}
{{- define "klamm.externalHost" -}}
{{- $access := (index . 0).Values.externalAccess }}
{{- $id := index . 1 }}
{{- if $access.hosts }}{{ index $access.hosts $id }}{{ else }}{{ replace "{id}" (toString $id) $access.host }}{{ end }}
{{- end }}
