{{/* Labels, selectors and metadata. The first arguments of each are the root and a component, such as node or console. */}}

{{/*
Whether the release selects its pods by one label, as the plain manifest did. Kubernetes does not let it change that.
The answer is kept in the values, so Kubernetes is asked once. The only argument is the root.
*/}}
{{- define "klamm.isLegacy" -}}
{{- if not (kindIs "bool" .Values.legacySelectors) }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "klamm.name" .) }}
{{- $_ := set .Values "legacySelectors" (dig "spec" "selector" "matchLabels" dict $live | len | eq 1) }}
{{- end }}
{{- if .Values.legacySelectors }}true{{ end }}
{{- end }}

{{- define "klamm.componentName" -}}
{{ include "klamm.name" (first .) }}{{ if ne (index . 1) "node" }}-{{ index . 1 }}{{ end }}
{{- end }}

{{- define "klamm.selector" -}}
{{- $root := first . }}
{{- if and (include "klamm.isLegacy" $root) (ne (index . 1) "guard") }}
{{- dict "app.kubernetes.io/name" (include "klamm.componentName" .) | toJson }}
{{- else }}
{{- $name := $root.Values.nameOverride | default $root.Chart.Name }}
{{- /* Nodes with one label keep every pod with their name off their machines, and these two must run beside them. */}}
{{- if has (index . 1) (list "check" "guard") }}{{ $name = print $name "-" (index . 1) }}{{ end }}
{{- dict "app.kubernetes.io/name" $name "app.kubernetes.io/instance" $root.Release.Name "app.kubernetes.io/component" (index . 1) | toJson }}
{{- end }}
{{- end }}

{{/* The labels of pods and Secrets, as JSON. They have no version, which would restart the pods. */}}
{{- define "klamm.labels" -}}
{{- $root := first . }}
{{- $own := dict "app.kubernetes.io/instance" $root.Release.Name "app.kubernetes.io/component" (index . 1) }}
{{- merge (include "klamm.selector" . | fromJson) $own ($root.Values.commonLabels | default dict) | toJson }}
{{- end }}

{{/* A third argument may have another name, and more labels and annotations. */}}
{{- define "klamm.metadata" -}}
{{- $root := first . }}
{{- $own := index (append . dict) 2 }}
{{- $version := $root.Chart.Version | replace "+" "_" }}
{{- $release := dict "app.kubernetes.io/managed-by" $root.Release.Service "app.kubernetes.io/version" $root.Chart.AppVersion }}
{{- /* The check knows the objects of this chart by this label, so neither an alias nor commonLabels change it. */}}
{{- $chart := dict "helm.sh/chart" (print "klamm-" $version) -}}
name: {{ $own.name | default (include "klamm.componentName" .) | quote }}
namespace: {{ quote $root.Release.Namespace }}
labels:
  {{- merge $chart ($own.labels | default dict) (include "klamm.labels" . | fromJson) $release | toYaml | nindent 2 }}
{{- with merge dict ($own.annotations | default dict) ($root.Values.commonAnnotations | default dict) }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
