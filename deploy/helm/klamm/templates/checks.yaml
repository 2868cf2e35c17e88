{{- /* Refuses values that contradict each other. The schema checks each value alone. This file renders nothing. */}}
{{- $name := include "klamm.name" . }}
{{- $count := int .Values.replicaCount }}
{{- $settings := include "klamm.settings" . | fromJson }}
{{- $access := .Values.externalAccess }}
{{- $allowsOpen := eq (get $settings "klamm.open.listeners") "allow" }}
{{- $toAllow := "or set klamm.open.listeners to allow in config" }}

{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$" $name) }}
{{- fail (printf "%s is no name for Services: set fullnameOverride to at most 40 small letters, digits and -" $name) }}
{{- end }}
{{- if has .Values.listenerName (list "CONTROLLER" "EXTERNAL" "REGISTRY") }}
{{- fail (printf "listenerName=%s is reserved for another listener: choose another name" .Values.listenerName) }}
{{- end }}
{{- if eq $count 2 }}
{{- fail "replicaCount must be 1, or 3 and more: two controllers would not survive the loss of one" }}
{{- end }}

{{- range list "node.id" "broker.id" "process.roles" "listeners" "advertised.listeners" "listener.security.protocol.map"
  "inter.broker.listener.name" "security.inter.broker.protocol" "controller.listener.names" "controller.quorum.voters"
  "controller.quorum.bootstrap.servers" "log.dir" "log.dirs" "metadata.log.dir" "klamm.cluster.id" "klamm.node.secret.file"
  "klamm.admin.listener" "klamm.registry.listener" "klamm.bootstrap.scram" }}
{{- if hasKey $.Values.config . }}
{{- fail (printf "config cannot have %s, which the chart derives from its other values" .) }}
{{- end }}
{{- end }}
{{- range list "default.replication.factor" "min.insync.replicas" "offsets.topic.replication.factor"
  "transaction.state.log.replication.factor" "share.coordinator.state.topic.replication.factor" }}
{{- if gt (get $settings . | int) $count }}
{{- fail (printf "config has %s=%s, which needs more nodes than replicaCount=%d" . (get $settings .) $count) }}
{{- end }}
{{- end }}
{{- range .Values.provisioning.topics }}
{{- if gt (int .replicationFactor) $count }}
{{- fail (printf "the topic %s has %d replicas, which need more nodes than replicaCount=%d" .name (int .replicationFactor) $count) }}
{{- end }}
{{- end }}
{{- range .Values.maintenance }}
{{- if ge (int .) $count }}
{{- fail (printf "maintenance has the node %d, but the ids end at %d" (int .) (sub $count 1)) }}
{{- end }}
{{- end }}

{{- $selector := include "klamm.selector" (list . "node") | fromJson }}
{{- range $value := list "podLabels" "commonLabels" }}
{{- range $label, $text := get $.Values $value | default dict }}
{{- if ne $text (dig $label $text $selector) }}
{{- fail (printf "%s cannot have %s, by which the chart selects its pods" $value $label) }}
{{- end }}
{{- end }}
{{- end }}
{{- /* These need a list, which the job may not read. Only Helm itself gets one, and `helm template` does not. */}}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- $theirs := .spec.selector.matchLabels | default dict }}
{{- $isOfRelease := eq (dig "annotations" "meta.helm.sh/release-name" "" .metadata) $.Release.Name }}
{{- /* A parent chart has other StatefulSets, and may add a second cluster with nameOverride. */}}
{{- $isOfFirstChart := and (eq (len $theirs) 1) (eq (first .spec.template.spec.containers).name "klamm") }}
{{- $isOurs := or $.Chart.IsRoot (and $isOfFirstChart (not $.Values.nameOverride) (not (include "klamm.isLegacy" $))) }}
{{- if eq .metadata.name $name }}
{{- $hadStore := dig "annotations" "klamm/server.properties" "" .spec.template.metadata | contains "klamm.remote.url=" }}
{{- if and $hadStore (not (hasKey $settings "klamm.remote.url")) (not (has "identity" ($.Values.skipChecks | default list))) }}
{{- fail "the nodes would lose their object store: set tieredStorage.url again, or, if no topic uses it, skipChecks to [identity]" }}
{{- end }}
{{- else if or (deepEqual $theirs $selector) (and $isOfRelease $isOurs) }}
{{- fail (printf "another name would give an empty cluster: set fullnameOverride to %s" .metadata.name) }}
{{- else if deepEqual $theirs (pick $selector "app.kubernetes.io/name") }}
{{- fail (printf "the selector of the StatefulSet %s would match these pods too: set nameOverride to %s" .metadata.name $name) }}
{{- end }}
{{- end }}

{{- if and (not .Values.rbac.create) (include "klamm.generated" . | fromJson).args }}
{{- fail "with rbac.create=false no job can create Secrets: set existingSecret, tls.existingSecret and auth.existingSecret" }}
{{- end }}
{{- if and .Values.serviceAccount.name .Values.serviceAccount.annotations }}
{{- fail "serviceAccount.annotations have no effect on an existing account: remove them, or serviceAccount.name" }}
{{- end }}
{{- range .Values.provisioning.users }}
{{- if not $.Values.auth.enabled }}
{{- fail "provisioning.users needs auth.enabled=true" }}
{{- else if eq .name $.Values.auth.username }}
{{- fail (printf "provisioning.users cannot have %s, whose password comes from the values of auth" .name) }}
{{- end }}
{{- end }}
{{- if .Values.console.ingress.enabled }}
{{- if not (and .Values.console.enabled .Values.console.ingress.host) }}
{{- fail "console.ingress needs a host, and console.enabled=true" }}
{{- else if not (or .Values.auth.enabled $allowsOpen) }}
{{- fail (print "console.ingress would let anyone read and delete all data: set auth.enabled=true, " $toAllow) }}
{{- end }}
{{- end }}

{{- if and .Values.registry.enabled .Values.auth.enabled (not .Values.tls.enabled) (not $allowsOpen) }}
{{- fail (print "the registry would take passwords without TLS: set tls.enabled=true or registry.enabled=false, " $toAllow) }}
{{- end }}

{{- if $access.enabled }}
{{- if not (or .Values.auth.enabled $allowsOpen) }}
{{- fail (print "externalAccess would let anyone read and delete all data: set auth.enabled=true, " $toAllow) }}
{{- end }}
{{- if and $access.tlsSecret (not .Values.tls.enabled) }}
{{- fail "externalAccess.tlsSecret needs tls.enabled=true" }}
{{- end }}
{{- if eq (empty $access.host) (empty $access.hosts) }}
{{- fail "externalAccess needs either host or hosts: the name or address at which clients reach a node" }}
{{- end }}
{{- if and $access.hosts (lt (len $access.hosts) $count) }}
{{- fail (printf "externalAccess.hosts needs a host for each of the %d nodes" $count) }}
{{- end }}
{{- $ports := list $access.firstNodePort $access.firstRegistryNodePort }}
{{- $distance := sub (max (first $ports) (last $ports)) (min (first $ports) (last $ports)) }}
{{- if and (eq $access.type "NodePort") .Values.registry.enabled (lt (int $distance) $count) }}
{{- fail (printf "externalAccess.firstNodePort and firstRegistryNodePort must be at least %d apart" $count) }}
{{- end }}
{{- if and (eq $access.type "LoadBalancer") (gt $count 1) }}
{{- if or (and $access.host (not (contains "{id}" $access.host))) (ne (len $access.hosts) (len (uniq $access.hosts))) }}
{{- fail "each load balancer needs a host of its own: put {id} into externalAccess.host, or list different hosts" }}
{{- end }}
{{- end }}
{{- end }}

{{- range list "existingSecret" "backupKeySecret" }}
{{- if and (get $.Values.tieredStorage .) (not (get $settings "klamm.remote.url")) }}
{{- fail (printf "tieredStorage.%s needs tieredStorage.url" .) }}
{{- end }}
{{- end }}
{{- if and .Values.mirror.enabled (not (get .Values.mirror.config "bootstrap.servers")) }}
{{- fail "mirror.config needs bootstrap.servers, the brokers of the source" }}
{{- end }}
