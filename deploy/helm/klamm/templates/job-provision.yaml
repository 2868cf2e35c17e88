{{- if .Values.provisioning.topics }}
{{- $job := print (include "klamm.name" .) "-provision" -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "klamm.metadata" $job | nindent 2 }}
  {{- include "klamm.hook" (list "post-install,post-upgrade" 0) | nindent 2 }}
spec:
  # A request can fail because the nodes are restarting.
  backoffLimit: 2
  activeDeadlineSeconds: 3600
  template:
    metadata:
      labels: {{ include "klamm.labels" $job }}
    spec:
      restartPolicy: Never
      terminationGracePeriodSeconds: 1
      automountServiceAccountToken: false
      {{- include "klamm.pod" . | nindent 6 }}
      containers:
        - name: provision
          {{- include "klamm.container" . | nindent 10 }}
          {{- include "klamm.command" (list . "client" "provision") | nindent 10 }}
          args:
            {{- range .Values.provisioning.topics }}
            {{- $settings := list }}
            {{- range $name, $value := .config }}
            {{- if not (kindIs "invalid" $value) }}
            {{- $settings = append $settings (printf "%s=%s" $name (include "klamm.text" $value)) }}
            {{- end }}
            {{- end }}
            {{- range concat (list .name (int .partitions) (int .replicationFactor) (len $settings)) $settings }}
            - {{ include "klamm.literal" . }}
            {{- end }}
            {{- end }}
          env:
            - {name: REPLICAS, value: {{ int .Values.replicaCount | quote }}}
            {{- include "klamm.bootstrapEnv" . | nindent 12 }}
            {{- include "klamm.loginEnv" . | nindent 12 }}
          resources: {{ toJson .Values.jobs.resources }}
          volumeMounts:
            {{- include "klamm.loginMounts" . | nindent 12 }}
      volumes:
        {{- include "klamm.loginVolumes" (list . "ca.crt") | nindent 8 }}
{{- end }}
