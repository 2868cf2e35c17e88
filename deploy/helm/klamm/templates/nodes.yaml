{{- $name := include "klamm.name" . }}
{{- $pod := include "klamm.nodePod" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "klamm.metadata" (list . "node") | nindent 2 }}
data:
  # The chart's next upgrade learns from this whether it takes pods away.
  replicas: {{ int .Values.replicaCount | quote }}
  # The pods of these ids run without their nodes from their next start on.
  maintenance: {{ .Values.maintenance | default list | join " " | quote }}
  {{- if or .Values.maintenance (has "login" (.Values.skipChecks | default list)) }}
  skips-login: "true"
  {{- end }}
  {{- with include "klamm.provisioning" . }}
  provisioning: {{ quote . }}
  {{- end }}
---
# One node at a time may be taken away on purpose; the others go on.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "klamm.metadata" (list . "node") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "klamm.selector" (list . "node") }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- /* The check learns from this whether a revision restarts the nodes. */}}
  {{- $checksum := dict "checksum/pod" (fromYaml $pod | toJson | sha256sum) }}
  {{- include "klamm.metadata" (list . "node" (dict "annotations" $checksum)) | nindent 2 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ int .Values.replicaCount }}
  # With OrderedReady the second node would never start: the first is not ready without a majority of controllers.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ include "klamm.selector" (list . "node") }}
  template:
    {{- nindent 4 $pod }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.persistence.size }}}
