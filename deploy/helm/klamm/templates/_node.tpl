{{/* The pod of a node. */}}

{{/* Prepares the files and variables of a node. The arguments are the root and the script that follows. */}}
{{- define "klamm.nodeCommand" -}}
{{- $root := first . }}
{{- $scripts := list $root }}
{{- if include "klamm.isSecured" $root }}{{ $scripts = append $scripts "client" }}{{ end }}
{{- if $root.Values.auth.enabled }}{{ $scripts = append $scripts "first-user" }}{{ end }}
{{- if $root.Values.racks.enabled }}{{ $scripts = append $scripts "rack" }}{{ end }}
{{- if $root.Values.tls.enabled }}{{ $scripts = append $scripts "keystore" }}{{ end }}
{{- if $root.Values.externalAccess.enabled }}{{ $scripts = append $scripts "external" }}{{ end }}
{{- $scripts = append $scripts "settings" }}
{{- if include "klamm.isSecured" $root }}{{ $scripts = append $scripts "changed-login" }}{{ end }}
{{- include "klamm.command" (append $scripts (last .)) }}
{{- end }}

{{- define "klamm.nodePod" -}}
{{- $name := include "klamm.name" . }}
{{- $settings := include "klamm.settings" . | fromJson }}
{{- $isSecured := include "klamm.isSecured" . }}
{{- $protocol := include "klamm.protocol" . }}
{{- $listener := .Values.listenerName }}
{{- $access := .Values.externalAccess }}
{{- $address := printf "$(POD_NAME).%s-nodes.$(POD_NAMESPACE).svc:9092" $name }}

{{- $hasRoles := .Values.rbac.create }}
{{- $stopSeconds := div (get $settings "klamm.shutdown.timeout.ms" | default 30000) 1000 | add 15 }}
{{- $waitSeconds := ternary (int .Values.preStopSeconds) 0 $hasRoles }}

{{- $apart := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "klamm.selector" (list . "node") | fromJson)) }}
{{- $rules := dict "required" $apart "preferred" (dict "weight" 100 "podAffinityTerm" $apart) }}
{{- $affinity := deepCopy .Values.affinity }}
{{- with get $rules .Values.antiAffinity }}
{{- $key := print $.Values.antiAffinity "DuringSchedulingIgnoredDuringExecution" }}
{{- $anti := $affinity.podAntiAffinity | default dict }}
{{- $_ := set $affinity "podAntiAffinity" (set $anti $key (append (get $anti $key | default list) .)) }}
{{- end }}

{{- $annotations := dict "prometheus.io/scrape" "true" "prometheus.io/port" "9190" }}
{{- $_ := set $annotations "klamm/server.properties" (include "klamm.serverProperties" .) -}}
metadata:
  labels:
    {{- merge (include "klamm.selector" (list . "node") | fromJson) .Values.podLabels (include "klamm.labels" (list . "node") | fromJson) | toYaml | nindent 4 }}
  annotations:
    {{- merge (deepCopy .Values.podAnnotations) $annotations | toYaml | nindent 4 }}
spec:
  # The time of preStop, and then more than klamm.shutdown.timeout.ms, in which the node hands over its partitions.
  terminationGracePeriodSeconds: {{ add $waitSeconds $stopSeconds }}
  automountServiceAccountToken: {{ $hasRoles }}
  {{- with include "klamm.account" . }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  {{- with .Values.priorityClassName }}
  priorityClassName: {{ quote . }}
  {{- end }}
  {{- include "klamm.pod" . | nindent 2 }}
  {{- with $affinity }}
  affinity:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- if .Values.racks.enabled }}
  topologySpreadConstraints:
    - topologyKey: {{ quote .Values.racks.label }}
      maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
      labelSelector:
        matchLabels: {{ include "klamm.selector" (list . "node") }}
  {{- end }}
  containers:
    - name: klamm
      {{- include "klamm.container" . | nindent 6 }}
      {{- include "klamm.nodeCommand" (list . "node") | nindent 6 }}
      {{- if $hasRoles }}
      # A pod that is scaled away first moves its replicas, and any other waits while the cluster cannot spare it.
      lifecycle:
        preStop:
          exec:
            command: [bash, -c, 'klamm kubernetes pre-stop --pod "$POD_NAME" --at-most {{ $waitSeconds }} 2> /proc/1/fd/2']
      {{- end }}
      env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - name: POD_NAMESPACE
          valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
        - name: CLUSTER_ID
          value: {{ include "klamm.literal" (.Values.clusterId | default (printf "%s_%s" .Release.Namespace $name)) }}
        - {name: KLAMM_SERVER_CONFIG, value: /run/klamm-work/server.properties}
        - {name: KAFKA_PROCESS_ROLES, value: "broker,controller"}
        - name: KAFKA_LISTENERS
          value: {{ $listener }}://:9092,{{ if $access.enabled }}EXTERNAL://:9094,{{ end }}CONTROLLER://:9093
        - name: KAFKA_ADVERTISED_LISTENERS
          value: {{ $listener }}://{{ $address }}
        - name: KAFKA_LISTENER_SECURITY_PROTOCOL_MAP
          value: {{ $listener }}:{{ $protocol }},{{ if $access.enabled }}EXTERNAL:{{ $protocol }},{{ end }}CONTROLLER:PLAINTEXT
        - {name: KAFKA_INTER_BROKER_LISTENER_NAME, value: {{ quote $listener }}}
        - {name: KAFKA_CONTROLLER_LISTENER_NAMES, value: CONTROLLER}
        - name: KAFKA_CONTROLLER_QUORUM_VOTERS
          value: {{ include "klamm.controllers" (list . "%[1]d@%[2]s-%[1]d.%[2]s-nodes:9093") }}
        # With it, the nodes authenticate and encrypt their links. Without it, any pod could call the controllers.
        - {name: KAFKA_KLAMM_NODE_SECRET_FILE, value: /run/klamm/secret}
        # Not the root of the volume, where a file system may have its lost+found.
        - {name: KAFKA_LOG_DIRS, value: /var/lib/klamm/data}
        # The probes come from outside the pod.
        - {name: KAFKA_KLAMM_ADMIN_LISTENER, value: "0.0.0.0:9190"}
        {{- range include "klamm.settingsInVariables" . | splitList " " }}
        - {name: KAFKA_{{ upper . | replace "." "_" }}, value: {{ include "klamm.literal" (get $settings .) }}}
        {{- end }}
        {{- if $isSecured }}
        - {name: KLAMM_BOOTSTRAP_SERVER, value: {{ quote $address }}}
        - name: LOGIN_SOURCES
          value: {{ list (include "klamm.tlsSecret" .) (include "klamm.authSecret" .) .Values.auth.username | join " " | quote }}
        {{- include "klamm.loginEnv" . | nindent 8 }}
        {{- end }}
        {{- if .Values.racks.enabled }}
        - {name: RACK_LABEL, value: {{ quote .Values.racks.label }}}
        - name: KAFKA_BROKER_RACK
          valueFrom: {fieldRef: {fieldPath: "metadata.labels['{{ .Values.racks.label }}']"}}
        {{- end }}
        {{- if $access.enabled }}
        {{- $isNodePort := eq $access.type "NodePort" }}
        - {name: EXTERNAL_HOSTS, value: {{ $access.host | default (join " " $access.hosts) | quote }}}
        - {name: EXTERNAL_PORT, value: {{ ternary (int $access.firstNodePort) 9092 $isNodePort | quote }}}
        - {name: EXTERNAL_PORT_STEP, value: {{ ternary 1 0 $isNodePort | quote }}}
        {{- end }}
        {{- range .Values.extraEnv }}
        - {{ toJson . }}
        {{- end }}
      ports:
        - {name: kafka, containerPort: 9092}
        - {name: controller, containerPort: 9093}
        - {name: metrics, containerPort: 9190}
        {{- if $access.enabled }}
        - {name: external, containerPort: 9094}
        {{- end }}
        {{- if .Values.registry.enabled }}
        - {name: registry, containerPort: 8081}
        {{- end }}
      # After a crash a node reads what it had not flushed; until then it is alive and not ready.
      startupProbe:
        httpGet: {path: /livez, port: metrics}
        periodSeconds: 2
        failureThreshold: 150
        terminationGracePeriodSeconds: {{ $stopSeconds }}
      # A node that waits for others is not ready either, and a restart would only delay the cluster.
      livenessProbe:
        httpGet: {path: /livez, port: metrics}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
        terminationGracePeriodSeconds: {{ $stopSeconds }}
      readinessProbe:
        httpGet: {path: /readyz, port: metrics}
        periodSeconds: 5
        timeoutSeconds: 3
      resources:
        {{- toYaml .Values.resources | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/klamm}
        - {name: secret, mountPath: /run/klamm, readOnly: true}
        - {name: config, mountPath: /run/klamm-config, readOnly: true}
        - {name: settings, mountPath: /run/klamm-settings, readOnly: true}
        {{- include "klamm.loginMounts" . | nindent 8 }}
        {{- if include "klamm.externalTlsSecret" . }}
        - {name: external-tls, mountPath: /run/klamm-external-tls, readOnly: true}
        {{- end }}
        {{- if .Values.tieredStorage.existingSecret }}
        - {name: store, mountPath: /run/klamm-store, readOnly: true}
        {{- end }}
        {{- if .Values.tieredStorage.backupKeySecret }}
        - {name: backup-key, mountPath: /run/klamm-backup, readOnly: true}
        {{- end }}
        {{- range .Values.extraVolumeMounts }}
        - {{ toJson . }}
        {{- end }}
  volumes:
    # The pods wait until it exists. The mode is 0440: the nodes read it by fsGroup.
    - name: secret
      secret: {secretName: {{ include "klamm.nodeSecret" . | quote }}, defaultMode: 288}
    - name: config
      configMap: {name: {{ quote $name }}}
    {{- include "klamm.annotationVolume" (list "settings" "server.properties") | nindent 4 }}
    {{- include "klamm.loginVolumes" (list . "ca.crt" "tls.crt" "tls.key") | nindent 4 }}
    {{- with include "klamm.externalTlsSecret" . }}
    - name: external-tls
      secret:
        secretName: {{ quote . }}
        defaultMode: 288
        items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}]
    {{- end }}
    {{- with .Values.tieredStorage.existingSecret }}
    - name: store
      secret: {secretName: {{ quote . }}, defaultMode: 288}
    {{- end }}
    {{- with .Values.tieredStorage.backupKeySecret }}
    - name: backup-key
      secret: {secretName: {{ quote . }}, defaultMode: 288, items: [{key: key, path: key}]}
    {{- end }}
    {{- range .Values.extraVolumes }}
    - {{ toJson . }}
    {{- end }}
{{- end }}
