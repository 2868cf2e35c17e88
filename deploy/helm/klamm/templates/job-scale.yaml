{{- $name := include "klamm.name" . }}
{{- $job := print $name "-scale" -}}
# Empties the nodes that are about to lose their pods. An installation runs it too, since it may take a cluster over.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "klamm.metadata" $job | nindent 2 }}
  {{- include "klamm.hook" (list "pre-install,pre-upgrade,pre-rollback" 3) | nindent 2 }}
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{ include "klamm.labels" $job }}
    spec:
      restartPolicy: Never
      # The moves go on without the job, and a job that is replaced must not act beside its successor.
      terminationGracePeriodSeconds: 1
      automountServiceAccountToken: false
      {{- include "klamm.pod" . | nindent 6 }}
      containers:
        - name: scale
          {{- include "klamm.container" . | nindent 10 }}
          {{- include "klamm.command" (list . "client" "scale") | nindent 10 }}
          env:
            - {name: NAME, value: {{ quote $name }}}
            - {name: REPLICAS, value: {{ int .Values.replicaCount | quote }}}
            {{- include "klamm.bootstrapEnv" . | nindent 12 }}
            {{- include "klamm.loginEnv" . | nindent 12 }}
          resources: {{ toJson .Values.jobs.resources }}
          volumeMounts:
            - {name: config, mountPath: /run/klamm-config, readOnly: true}
            {{- include "klamm.loginMounts" . | nindent 12 }}
      volumes:
        - name: config
          configMap: {name: {{ quote $name }}, optional: true}
        {{- include "klamm.loginVolumes" (list . "ca.crt") | nindent 8 }}
