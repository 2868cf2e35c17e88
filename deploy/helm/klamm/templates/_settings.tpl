{{/* The settings of the nodes, and how users' values become text. */}}

{{/* A value as text. JSON, unlike Helm, writes large numbers without an exponent. */}}
{{- define "klamm.text" -}}
{{ if kindIs "string" . }}{{ . }}{{ else }}{{ toJson . }}{{ end }}
{{- end }}

{{/* A value as a variable or an argument of a container, where Kubernetes would expand $(NAME). */}}
{{- define "klamm.literal" -}}
{{ include "klamm.text" . | replace "$" "$$" | toJson }}
{{- end }}

{{/* A value as a properties file has it. */}}
{{- define "klamm.property" -}}
{{ include "klamm.text" . | replace "\\" "\\\\" | replace "\n" "\\n" | replace "\r" "\\r" }}
{{- end }}

{{- define "klamm.properties" -}}
{{- range $name, $value := . }}
{{- if not (kindIs "invalid" $value) }}
{{- printf "%s=%s\n" $name (include "klamm.property" $value) }}
{{- end }}
{{- end }}
{{- end }}

{{/* All settings that `config` may change, as JSON. None depends on the exact number of nodes, so scaling restarts none. */}}
{{- define "klamm.settings" -}}
{{- $settings := dict "default.replication.factor" "3" "min.insync.replicas" "2" }}
{{- $_ := merge $settings (dict "klamm.node.tls" "enforced" "klamm.log.format" "json") }}
{{- if eq (int .Values.replicaCount) 1 }}
{{- range list "default.replication.factor" "min.insync.replicas" "offsets.topic.replication.factor"
  "transaction.state.log.replication.factor" "transaction.state.log.min.isr"
  "share.coordinator.state.topic.replication.factor" "share.coordinator.state.topic.min.isr" }}
{{- $_ := set $settings . "1" }}
{{- end }}
{{- end }}
{{- if .Values.tls.enabled }}
{{- $_ := set $settings "ssl.keystore.location" "/run/klamm-work/keystore.pem" }}
{{- $_ := merge $settings (dict "ssl.allow.dn.changes" "true" "ssl.allow.san.changes" "true") }}
{{- end }}
{{- if include "klamm.externalTlsSecret" . }}
{{- $_ := set $settings "listener.name.external.ssl.keystore.location" "/run/klamm-work/external-keystore.pem" }}
{{- end }}
{{- if .Values.auth.enabled }}
{{- $_ := set $settings "authorizer.class.name" "org.apache.kafka.metadata.authorizer.StandardAuthorizer" }}
{{- end }}
{{- if .Values.registry.enabled }}
{{- $_ := set $settings "klamm.registry.listener" (ternary "https://:8081" "http://:8081" .Values.tls.enabled) }}
{{- if include "klamm.isSecured" . }}
{{- $_ := set $settings "klamm.registry.client.config" "/run/klamm-work/client.properties" }}
{{- end }}
{{- end }}
{{- if .Values.racks.enabled }}
{{- $_ := set $settings "replica.selector.class" "org.apache.kafka.common.replica.RackAwareReplicaSelector" }}
{{- end }}
{{- with .Values.tieredStorage.url }}
{{- $_ := set $settings "klamm.remote.url" . }}
{{- end }}
{{- if .Values.tieredStorage.existingSecret }}
{{- $_ := set $settings "klamm.remote.credentials" "file" }}
{{- $_ := set $settings "klamm.remote.credentials.file" "/run/klamm-store/credentials" }}
{{- end }}
{{- if .Values.tieredStorage.backupKeySecret }}
{{- $_ := set $settings "klamm.remote.backup.key.file" "/run/klamm-backup/key" }}
{{- end }}
{{- range $name, $value := .Values.config }}
{{- if not (kindIs "invalid" $value) }}
{{- $_ := set $settings $name (include "klamm.text" $value) }}
{{- end }}
{{- end }}
{{- /* The jobs and the registry need the first user and its mechanism, so `config` only adds to these two. */}}
{{- if .Values.auth.enabled }}
{{- $users := list (print "User:" .Values.auth.username) (get $settings "super.users") }}
{{- $_ := set $settings "super.users" (compact $users | join ";") }}
{{- $mechanisms := get $settings "sasl.enabled.mechanisms" | nospace | splitList "," }}
{{- $_ := set $settings "sasl.enabled.mechanisms" (prepend $mechanisms "SCRAM-SHA-512" | compact | uniq | join ",") }}
{{- end }}
{{- toJson $settings }}
{{- end }}

{{/*
These settings are variables of the pod and not lines of the file. A StatefulSet that the chart takes over has these
variables, keeps those that the chart does not set, and would prefer them to the file.
*/}}
{{- define "klamm.settingsInVariables" -}}
default.replication.factor min.insync.replicas klamm.node.tls klamm.log.format
{{- end }}

{{- define "klamm.serverProperties" -}}
{{- $settings := include "klamm.settings" . | fromJson }}
{{- range include "klamm.settingsInVariables" . | splitList " " }}
{{- $_ := unset $settings . }}
{{- end }}
{{- include "klamm.properties" $settings }}
{{- end }}

{{- define "klamm.isSecured" -}}
{{ if or .Values.tls.enabled .Values.auth.enabled }}true{{ end }}
{{- end }}
