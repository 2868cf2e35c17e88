{{- if .Values.console.enabled }}
{{- $name := print (include "klamm.name" .) "-console" }}
{{- $client := dict "security.protocol" (include "klamm.protocol" .) }}
{{- if .Values.tls.enabled }}
{{- $_ := merge $client (dict "ssl.truststore.type" "PEM" "ssl.truststore.location" "/run/klamm-tls/ca.crt") }}
{{- end }}
{{- $properties := include "klamm.properties" $client -}}
# The console has no password of its own: it connects as the user who has logged in.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "klamm.metadata" $name | nindent 2 }}
data:
  client.properties: {{ toJson $properties }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "klamm.metadata" $name | nindent 2 }}
spec:
  selector: {{ include "klamm.labels" $name }}
  ports:
    - {name: http, port: 8080, targetPort: http}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "klamm.metadata" $name | nindent 2 }}
spec:
  # Sessions and charts are in the memory of the process.
  replicas: 1
  selector:
    matchLabels: {{ include "klamm.labels" $name }}
  template:
    metadata:
      labels: {{ include "klamm.labels" $name }}
      annotations: {checksum/config: {{ sha256sum $properties | quote }}}
    spec:
      automountServiceAccountToken: false
      {{- include "klamm.pod" . | nindent 6 }}
      containers:
        - name: console
          {{- include "klamm.container" . | nindent 10 }}
          command:
            - klamm
            - console
            - --listen=0.0.0.0:8080
            - --command-config=/run/klamm-config/client.properties
            - {{ ternary "--login" "--allow-remote" .Values.auth.enabled }}
          env:
            {{- include "klamm.bootstrapEnv" . | nindent 12 }}
          ports:
            - {name: http, containerPort: 8080}
          readinessProbe:
            tcpSocket: {port: http}
            periodSeconds: 5
          resources: {{ toJson .Values.console.resources }}
          volumeMounts:
            - {name: config, mountPath: /run/klamm-config, readOnly: true}
            {{- if .Values.tls.enabled }}
            - {name: tls, mountPath: /run/klamm-tls, readOnly: true}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        {{- if .Values.tls.enabled }}
        - name: tls
          secret:
            secretName: {{ include "klamm.tlsSecret" . | quote }}
            items:
              - {key: ca.crt, path: ca.crt}
        {{- end }}
{{- end }}
