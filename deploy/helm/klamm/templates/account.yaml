{{- $name := include "klamm.name" . }}
{{- $account := include "klamm.account" . }}
{{- if and $account (not .Values.serviceAccount.name) }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- /* Pods still need it after a revision has named another account, or this one as an existing one. */}}
  {{- $annotations := merge (dict "helm.sh/resource-policy" "keep") (.Values.serviceAccount.annotations | default dict) }}
  {{- include "klamm.metadata" (list . "node" (dict "annotations" $annotations)) | nindent 2 }}
{{- end }}
{{- if .Values.rbac.create }}
---
# A pod that is being deleted reads whether it is scaled away, and whether another one is down.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "klamm.metadata" (list . "node") | nindent 2 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get], resourceNames: [{{ quote $name }}]}
  - {apiGroups: [""], resources: [pods], verbs: [get], resourceNames: [{{ $name }}-0, {{ $name }}-1, {{ $name }}-2]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "klamm.metadata" (list . "node") | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ quote $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ quote $account }}}
{{- end }}
