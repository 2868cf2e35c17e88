{{- /* Limits the harm of a revision that no check has refused. If its own new pod cannot start, the old one stays. */}}
{{- if and .Values.rbac.create .Values.guard.enabled }}
{{- $name := include "klamm.name" . -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "klamm.metadata" (list . "guard") | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "klamm.metadata" (list . "guard") | nindent 2 }}
rules:
  # `kubectl scale` may add pods, so their names are not known.
  - {apiGroups: [""], resources: [pods], verbs: [get]}
  - {apiGroups: [apps], resources: [deployments], verbs: [get], resourceNames: [{{ $name }}-console]}
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get, update], resourceNames: [{{ quote $name }}]}
  - apiGroups: [""]
    resources: [services]
    verbs: [get, update]
    resourceNames: [{{ quote $name }}, {{ $name }}-nodes, {{ $name }}-console]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "klamm.metadata" (list . "guard") | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-guard}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-guard}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "klamm.metadata" (list . "guard") | nindent 2 }}
spec:
  replicas: 1
  # The pod of a wrong image ends at once.
  minReadySeconds: 5
  selector:
    matchLabels: {{ include "klamm.selector" (list . "guard") }}
  template:
    metadata:
      labels: {{ include "klamm.labels" (list . "guard") }}
    spec:
      serviceAccountName: {{ $name }}-guard
      {{- include "klamm.pod" . | nindent 6 }}
      containers:
        - name: guard
          {{- include "klamm.container" . | nindent 10 }}
          command: [klamm, kubernetes, guard, {{ quote $name }}]
          resources: {{ toJson .Values.jobs.resources }}
{{- end }}
