{{/* The parts that the jobs have in common. */}}

{{/* The annotations of a hook, as JSON. The arguments are the root, the events and the weight. */}}
{{- define "klamm.hook" -}}
{{- $annotations := dict "helm.sh/hook" (index . 1) "helm.sh/hook-weight" (index . 2 | toString)
  "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" "helm.sh/hook-output-log-policy" "hook-failed" }}
{{- ternary $annotations dict (first .).Values.jobs.hooks | toJson }}
{{- end }}

{{/*
A Job. The arguments are the root, the component, the result of klamm.hook and the spec. Kubernetes refuses to change
a Job, so its name depends on its content, and `kubectl apply` creates another. Only Helm itself can look objects
up; it replaces a hook of the same name, which also ends the job of a failed revision.
*/}}
{{- define "klamm.job" -}}
{{- $hook := index . 2 | fromJson }}
{{- $spec := index . 3 }}
{{- $name := include "klamm.componentName" . }}
{{- if not (and $hook (lookup "apps/v1" "StatefulSet" (first .).Release.Namespace "")) }}
{{- $name = printf "%s-%s" $name (sha256sum (print (index . 2) $spec) | trunc 8) }}
{{- else if ne (index . 1) "check" }}
{{- /* A rollback provisions nothing, so its job for scaling must replace one that still waits to provision. */}}
{{- $name = print (include "klamm.name" (first .)) "-manage" }}
{{- end -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "klamm.metadata" (list (first .) (index . 1) (dict "name" $name "annotations" $hook)) | nindent 2 }}
spec:
  {{- /* A tool that tracks an ordinary Job deletes it itself, and would run an expired one again. */}}
  {{- if $hook }}
  ttlSecondsAfterFinished: 600
  {{- end }}
  {{- trim $spec | nindent 2 }}
{{- end }}

{{/*
Turns a list of volumes into those of a job that must start before their sources exist, as those of a parent chart do
not yet. A job gets an empty directory in place of a disk, which a node may be using.
*/}}
{{- define "klamm.optionalVolumes" -}}
{{- range $volume := deepCopy . }}
{{- range append (dig "projected" "sources" list $volume) $volume }}
{{- with .secret | default .configMap }}{{ $_ := set . "optional" true }}{{ end }}
{{- end }}
{{- if pick $volume "secret" "configMap" "projected" "downwardAPI" "emptyDir" }}
- {{ toJson $volume }}
{{- else }}
- {name: {{ quote $volume.name }}, emptyDir: {}}
{{- end }}
{{- end }}
{{- end }}

{{/* Identifies the users and topics of a revision. It is empty without any. */}}
{{- define "klamm.provisioning" -}}
{{ with compact (list .Values.provisioning.topics .Values.provisioning.users) }}{{ toJson . | sha256sum }}{{ end }}
{{- end }}
