{{- /*
Checks the revision before Helm changes anything, and then creates the Secrets that are missing. Its pod has the image,
the variables and the files of a node, so most of what would stop a node stops this job instead.
*/}}
{{- define "klamm.checkJob" -}}
{{- $root := first . }}
{{- $revision := last . }}
{{- $pod := deepCopy $revision.nodes.spec.template }}
{{- $node := first $pod.spec.containers }}
{{- $hasRights := $root.Values.rbac.create }}
{{- $checksSettings := has "settings" ($root.Values.skipChecks | default list) | not }}
{{- /* Settings may refer to files that only a node gets: from a disk, a driver, or an injector that reads annotations. */}}
{{- if regexMatch "\\$\\{|KAFKA_OPTS" (list $root.Values.config $root.Values.extraEnv | toJson) }}
{{- if $root.Values.podAnnotations }}{{ $checksSettings = false }}{{ end }}
{{- range $root.Values.extraVolumes }}
{{- if not (pick . "secret" "configMap" "projected") }}{{ $checksSettings = false }}{{ end }}
{{- end }}
{{- end }}
{{- /* A limit such as 4Mi would stop the nodes, so the job tries it. A quota may have no room for a larger one. */}}
{{- $resources := deepCopy ($root.Values.jobs.resources | default dict) }}
{{- $memory := dig "memory" "" (($node.resources).limits | default dict) | toString }}
{{- if regexMatch "^[0-9]{1,2}Mi?$|^[0-9]{1,4}(m|k|Ki)?$" $memory }}
{{- $resources = mergeOverwrite $resources (dict "limits" (dict "memory" $memory) "requests" (dict "memory" $memory)) }}
{{- end }}
{{- $mayBeEmpty := list "data" "config" }}
{{- range $pod.spec.volumes }}
{{- if hasKey . "emptyDir" }}{{ $mayBeEmpty = append $mayBeEmpty .name }}{{ end }}
{{- end }}
{{- $mounted := list }}
{{- range $node.volumeMounts }}
{{- if not (has .name $mayBeEmpty) }}{{ $mounted = append $mounted .mountPath }}{{ end }}
{{- end }}
{{- /* The job lacks the account of the nodes, so it can reach an object store only by keys. */}}
{{- $hasStore := hasKey (include "klamm.settings" $root | fromJson) "klamm.remote.url" }}
{{- $depth := and $hasStore (empty $root.Values.tieredStorage.existingSecret) | ternary "--without-files" "--read-only" }}
backoffLimit: 0
activeDeadlineSeconds: 900
template:
  metadata:
    labels: {{ include "klamm.labels" (list $root "check") }}
    annotations:
      klamm/server.properties: {{ include "klamm.serverProperties" $root | toJson }}
      klamm/revision.json: {{ toJson $revision | toJson }}
  spec:
    restartPolicy: Never
    terminationGracePeriodSeconds: 1
    automountServiceAccountToken: {{ $hasRights }}
    {{- if $hasRights }}
    serviceAccountName: {{ include "klamm.componentName" (list $root "check") }}
    {{- end }}
    {{- with $root.Values.priorityClassName }}
    priorityClassName: {{ quote . }}
    {{- end }}
    {{- with pick $root.Values.affinity "nodeAffinity" }}
    affinity: {{ toJson . }}
    {{- end }}
    {{- include "klamm.pod" $root | nindent 4 }}
    containers:
      - name: check
        {{- include "klamm.container" $root | nindent 8 }}
        {{- include "klamm.nodeCommand" (list $root "check") | nindent 8 }}
        args:
          {{- range (include "klamm.generated" $root | fromJson).args }}
          - {{ include "klamm.literal" . }}
          {{- end }}
        env:
          - {name: POD_NAME, value: {{ include "klamm.name" $root }}-0}
          - {name: CHECKS_KUBERNETES, value: {{ quote $hasRights }}}
          - {name: CHECKS_SETTINGS, value: {{ quote $checksSettings }}}
          - {name: DEPTH, value: {{ quote $depth }}}
          - {name: MOUNTED, value: {{ include "klamm.literal" (join "\n" $mounted) }}}
          {{- include "klamm.bootstrapEnv" $root | nindent 10 }}
          {{- range $node.env }}
          {{- range pick (.valueFrom | default dict) "secretKeyRef" "configMapKeyRef" }}{{ $_ := set . "optional" true }}{{ end }}
          {{- if not (has .name (list "POD_NAME" "KLAMM_BOOTSTRAP_SERVER")) }}
          - {{ toJson . }}
          {{- end }}
          {{- end }}
        resources: {{ toJson $resources }}
        volumeMounts: {{ append $node.volumeMounts (dict "name" "revision" "mountPath" "/run/klamm-revision") | toJson }}
    volumes:
      - {name: data, emptyDir: {}}
      {{- include "klamm.annotationVolume" (list "revision" "revision.json") | nindent 6 }}
      {{- include "klamm.optionalVolumes" $pod.spec.volumes | trim | nindent 6 }}
{{- end }}

{{- $name := include "klamm.name" . }}
{{- $job := print $name "-check" }}
{{- $events := "pre-install,pre-upgrade,pre-rollback" }}

{{- /* The input of `klamm kubernetes check`. */}}
{{- $revision := dict "others" list "skip" (without (.Values.skipChecks | default list) "settings") }}
{{- range list "nodes" "services" "external" "console" "mirror" "guard" }}
{{- range regexSplit "(?m)^---$" (include (printf "%s/%s.yaml" $.Template.BasePath .) $) -1 }}
{{- $object := fromYaml . }}
{{- if has $object.kind (list "Service" "Deployment") }}
{{- $_ := set $revision "others" (append $revision.others $object) }}
{{- else if eq (toString $object.kind) "StatefulSet" }}
{{- $_ := set $revision "nodes" $object }}
{{- end }}
{{- end }}
{{- end }}
{{- $_ := set $revision "needs" (include "klamm.needs" (list . $revision.nodes.spec.template) | fromYamlArray) }}

{{- if .Values.rbac.create }}
{{- $first := dict "annotations" (include "klamm.hook" (list . $events 0) | fromJson) }}
{{- $second := dict "annotations" (include "klamm.hook" (list . $events 1) | fromJson) }}
{{- $pods := list }}
{{- range until (int .Values.replicaCount) }}{{ $pods = append $pods (printf "%s-%d" $name .) }}{{ end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "klamm.metadata" (list . "check" $first) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "klamm.metadata" (list . "check" $first) | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [get], resourceNames: {{ toJson $pods }}}
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get]
    resourceNames: [data-{{ $name }}-0, data-{{ $name }}-1, data-{{ $name }}-2]
  {{- range $revision.needs }}
  - {apiGroups: [""], resources: [{{ lower .kind }}s], verbs: [get], resourceNames: [{{ quote .name }}]}
  {{- end }}
  # A dry run needs the rights of the change itself.
  {{- range append $revision.others $revision.nodes }}
  - apiGroups: [{{ ternary "" "apps" (eq .kind "Service") | quote }}]
    resources: [{{ lower .kind }}s]
    verbs: [get{{ if not (has "objects" $revision.skip) }}, create, update, patch{{ end }}]
    resourceNames: [{{ quote .metadata.name }}]
  {{- end }}
  {{- with (include "klamm.generated" . | fromJson).secrets }}
  # Kubernetes cannot limit this creation to names.
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  {{- range $secret, $need := . }}
  {{- with $need.issuer }}
  - {apiGroups: [""], resources: [secrets], verbs: [get, update], resourceNames: {{ list $secret . | toJson }}}
  {{- end }}
  {{- end }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "klamm.metadata" (list . "check" $second) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $job }}}
subjects:
  - {kind: ServiceAccount, name: {{ $job }}}
{{- end }}
---
{{ include "klamm.job" (list . "check" (include "klamm.hook" (list . $events 2)) (include "klamm.checkJob" (list . $revision))) }}
