{{- /*
Creates the Secrets that the values do not name. They are no part of the release, so no upgrade changes them, and they
outlive it as the volumes do.
*/}}
{{- $name := include "klamm.name" . }}
{{- $secrets := list }}
{{- $args := list }}
{{- if not .Values.existingSecret }}
{{- $secrets = append $secrets (include "klamm.nodeSecret" .) }}
{{- $args = append $args (printf "--random=%s/secret" (last $secrets)) }}
{{- end }}
{{- if and .Values.auth.enabled (not .Values.auth.existingSecret) }}
{{- $secrets = append $secrets (include "klamm.authSecret" .) }}
{{- $args = append $args (printf "--random=%s/password" (last $secrets)) }}
{{- end }}
{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) }}
{{- $certificate := include "klamm.tlsSecret" . }}
{{- $secrets = concat $secrets (list $certificate (print $name "-ca")) }}
{{- $args = concat $args (list (print "--certificate=" $certificate) (printf "--authority=%s-ca" $name)) }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
{{- $hosts := list $name $service (print $service ".svc") (print $service ".svc.cluster.local") "localhost" }}
{{- $hosts = append $hosts (printf "*.%s-nodes.%s.svc" $name .Release.Namespace) }}
{{- if .Values.externalAccess.enabled }}
{{- $hosts = concat $hosts .Values.externalAccess.hosts }}
{{- range until (int .Values.replicaCount) }}
{{- $hosts = append $hosts (replace "{id}" (toString .) $.Values.externalAccess.host) }}
{{- end }}
{{- end }}
{{- range compact $hosts | uniq }}{{ $args = append $args (print "--host=" .) }}{{ end }}
{{- end }}

{{- if $secrets }}
{{- $job := print $name "-secrets" }}
{{- $events := "pre-install,pre-upgrade,pre-rollback" -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "klamm.metadata" $job | nindent 2 }}
  {{- include "klamm.hook" (list $events 0) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "klamm.metadata" $job | nindent 2 }}
  {{- include "klamm.hook" (list $events 0) | nindent 2 }}
rules:
  # Kubernetes cannot limit a creation to names.
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  - {apiGroups: [""], resources: [secrets], verbs: [get, update], resourceNames: {{ toJson $secrets }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "klamm.metadata" $job | nindent 2 }}
  {{- include "klamm.hook" (list $events 1) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $job }}}
subjects:
  - {kind: ServiceAccount, name: {{ $job }}, namespace: {{ quote .Release.Namespace }}}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "klamm.metadata" $job | nindent 2 }}
  {{- include "klamm.hook" (list $events 2) | nindent 2 }}
spec:
  backoffLimit: 1
  template:
    metadata:
      labels: {{ include "klamm.labels" $job }}
    spec:
      restartPolicy: Never
      serviceAccountName: {{ $job }}
      {{- include "klamm.pod" . | nindent 6 }}
      containers:
        - name: secrets
          {{- include "klamm.container" . | nindent 10 }}
          command: [klamm, kubernetes, secrets]
          args:
            {{- toYaml $args | nindent 12 }}
          resources: {{ toJson .Values.jobs.resources }}
{{- end }}
