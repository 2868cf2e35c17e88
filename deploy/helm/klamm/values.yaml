# The values of the chart, with their defaults. docs/operate/kubernetes.md shows how to use them.

# The number of nodes: 1, or 3 and more. The first three are also the controllers. It cannot change from or to 1.
replicaCount: 3
# The name of the objects. The default is the name of the release. It cannot change later.
fullnameOverride: ""
# The label app.kubernetes.io/name. The default is the name of the chart. It cannot change later.
nameOverride: ""
# A StatefulSet that selects by one label keeps that. Helm detects it; with Argo CD or kubectl, set this to true.
legacySelectors: null
# Labels of all objects and pods, and annotations of all objects.
commonLabels: {}
commonAnnotations: {}
# The default is NAMESPACE_NAME. It cannot change later. Clusters that mirror each other need different ids.
clusterId: ""
# The name of the listener for clients inside Kubernetes. Nodes find each other by it, so it cannot change later.
listenerName: CLIENTS

image:
  repository: klamm
  # The default is the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# Settings of the nodes, such as `num.partitions: 6`. A change restarts the nodes one by one.
config: {}

# The parts of the check to leave out: objects, identity, secrets, login, health or settings.
skipChecks: []
# The ids of nodes whose pods run without them from their next start on, for repairs such as `klamm quorum recover`.
maintenance: []
# How long a deleted pod may keep serving: while its replicas move away, or while the cluster cannot spare it.
preStopSeconds: 3600

# The resources of a node. The memory limit includes the page cache. At a CPU limit, a node slows its largest clients.
resources:
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 4Gi}

# The volume of a node. Kubernetes refuses to change these two later.
persistence:
  size: 100Gi
  # The default is the default class of Kubernetes.
  storageClass: ""

# A Secret with the cluster secret in the key `secret`. Without one, a job creates NAME-nodes.
existingSecret: ""

tls:
  enabled: true
  # A Secret with tls.crt, tls.key and ca.crt, as cert-manager makes it. Without one, a job creates NAME-tls.
  existingSecret: ""

# Logins by SCRAM-SHA-512, and ACLs.
auth:
  enabled: true
  # The first user, who is a super user. The registry, the mirror and the jobs log in as this user.
  username: admin
  # A Secret with that user's password in the key `password`. Without one, a job creates NAME-admin.
  existingSecret: ""

# A Service for each node, for clients outside Kubernetes.
externalAccess:
  enabled: false
  # NodePort or LoadBalancer. A load balancer has the ports 9092 and, for the registry, 8081.
  type: NodePort
  # The name or address at which clients reach a node; {id} stands for its id.
  host: ""
  # In place of `host`, one name or address for each node.
  hosts: []
  # The ports of node 0 with NodePort. Each further node has the next ones. To change them or the type later, first
  # turn externalAccess off.
  firstNodePort: 30092
  firstRegistryNodePort: 31081
  # With Local, a node sees the addresses of its clients, and only the machine of its pod accepts them.
  externalTrafficPolicy: Cluster
  # Annotations of the Services; {id} stands for the id of the node.
  annotations: {}
  loadBalancerSourceRanges: []
  # A Secret with tls.crt and tls.key, which outside clients get in place of the certificate of `tls`. The registry has
  # one port for inside and outside, and keeps that of `tls`.
  tlsSecret: ""

# Of all Services: SingleStack, PreferDualStack or RequireDualStack. Kubernetes with only IPv6 needs no value.
ipFamilyPolicy: ""

# Limits who may connect to the pods. Each list has peers as in `from` of a NetworkPolicy, and an empty one admits the
# pods of this namespace. The ports of externalAccess, also the registry's, admit every address.
networkPolicy:
  enabled: false
  clients: []
  metrics: []
  console: []

# Spreads nodes and replicas over zones. Kubernetes must copy the label from the machine to the pod, as 1.35 does.
racks:
  enabled: false
  label: topology.kubernetes.io/zone

tieredStorage:
  # The object store, such as s3://BUCKET/PREFIX?region=eu-west-1.
  url: ""
  # A Secret whose key `credentials` is an AWS credentials file, a Google service account key or an Azure key.
  existingSecret: ""
  # A Secret whose key `key` encrypts the metadata backups. Without one, they leave out SCRAM users and other secrets.
  # A restore needs this key, so keep a copy outside Kubernetes.
  backupKeySecret: ""

provisioning:
  # Topics that a job creates or changes after each install and upgrade. Each has a `name`, and may have `partitions`,
  # `replicationFactor` and `config`. The job deletes no topic and no setting.
  topics: []
  # Each user has a `name`, and may have an `existingSecret` with the password in the key `passwordKey` (password), and
  # `acls`. An ACL has `operations` and `resources` as for `klamm acl allow`, and may have a `host` and `type: deny`.
  # The job deletes no user and no ACL.
  users: []

# The schema registry, at port 8081 of each node.
registry:
  enabled: true

# The web console, at port 8080 of the Service NAME-console.
console:
  enabled: true
  ingress:
    enabled: false
    className: ""
    host: ""
    # A Secret with the certificate for the host. The default is the certificate of the ingress controller.
    tlsSecret: ""
    annotations: {}
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 512Mi}

# A copier that mirrors another cluster into this one.
mirror:
  enabled: false
  # The keys of its file, such as bootstrap.servers and topics.include.
  config: {}
  # A Secret that is mounted at /run/klamm-source. Its key `mirror.properties` is added to the file.
  existingSecret: ""
  resources:
    requests: {cpu: 250m, memory: 256Mi}
    limits: {memory: 1Gi}

# Objects for the Prometheus operator.
metrics:
  serviceMonitor: false
  alerts: false
  # Recording rules and labels for dashboards that were written for Kafka on Strimzi.
  kafkaNames: false
  # The labels by which Prometheus selects them.
  labels: {}

# Without Roles, you name all Secrets, only the settings are checked, no guard runs, and a deleted pod stops at once.
rbac:
  create: true

# A small pod that holds a rollout while its newest node cannot start. It has the resources of the jobs.
# Its Role may update the StatefulSet and the Services.
guard:
  enabled: true

jobs:
  # With false, the jobs are ordinary objects, for tools that skip hooks. The check then cannot stop a revision.
  hooks: true
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 512Mi}

# Whether nodes must be on different machines: required, preferred or none.
antiAffinity: required
# These three apply to all pods.
nodeSelector: {}
tolerations: []
# On OpenShift, the ids that are 1000 are left out.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

# The rest applies to the pods of the nodes.
affinity: {}
priorityClassName: ""
podAnnotations: {}
podLabels: {}
serviceAccount:
  # An existing ServiceAccount. Without one, the chart creates NAME.
  name: ""
  # The annotations of the chart's account, such as the role for an object store.
  annotations: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
