{{/* The parts that the pods of nodes, console, mirror and jobs have in common. */}}

{{- define "klamm.pod" -}}
enableServiceLinks: false
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{- define "klamm.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* Runs files of scripts/ as one script. The arguments are the root and their names. No value becomes a part of it. */}}
{{- define "klamm.command" -}}
command:
  - bash
  - -euc
  - |
    {{- range rest . }}
    {{- range (first $).Files.Get (printf "scripts/%s.sh" .) | trim | splitList "\n" | compact }}
    {{ . }}
    {{- end }}
    {{- end }}
  - klamm
{{- end }}

{{/* The variables, mounts and volumes that scripts/client.sh needs. */}}
{{- define "klamm.loginEnv" -}}
- {name: KLAMM_COMMAND_CONFIG, value: /run/klamm-work/client.properties}
- {name: SECURITY_PROTOCOL, value: {{ include "klamm.protocol" . }}}
{{- if .Values.auth.enabled }}
- {name: ADMIN_USER, value: {{ quote .Values.auth.username }}}
{{- end }}
{{- end }}

{{- define "klamm.bootstrapEnv" -}}
- name: KLAMM_BOOTSTRAP_SERVER
  value: {{ include "klamm.controllers" (list . "%[2]s-%[1]d.%[2]s-nodes.%[3]s.svc:9092") }}
{{- end }}

{{- define "klamm.loginMounts" -}}
- {name: work, mountPath: /run/klamm-work}
{{- if .Values.tls.enabled }}
- {name: tls, mountPath: /run/klamm-tls, readOnly: true}
{{- end }}
{{- if .Values.auth.enabled }}
- {name: auth, mountPath: /run/klamm-auth, readOnly: true}
{{- end }}
{{- end }}

{{/* The arguments are the root and the keys that the pod needs of the certificate's Secret. The mode 288 is 0440. */}}
{{- define "klamm.loginVolumes" -}}
{{- $root := first . -}}
- {name: work, emptyDir: {medium: Memory}}
{{- if $root.Values.tls.enabled }}
- name: tls
  secret:
    secretName: {{ include "klamm.tlsSecret" $root | quote }}
    defaultMode: 288
    items:
      {{- range rest . }}
      - {key: {{ . }}, path: {{ . }}}
      {{- end }}
{{- end }}
{{- if $root.Values.auth.enabled }}
- name: auth
  secret:
    secretName: {{ include "klamm.authSecret" $root | quote }}
    defaultMode: 288
    items:
      - {key: password, path: password}
{{- end }}
{{- end }}

{{/* The annotations of a hook. The arguments are its events and its weight. A job that has failed stays, with its log. */}}
{{- define "klamm.hook" -}}
annotations:
  helm.sh/hook: {{ index . 0 }}
  helm.sh/hook-weight: {{ index . 1 | quote }}
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
  helm.sh/hook-output-log-policy: hook-failed
{{- end }}
