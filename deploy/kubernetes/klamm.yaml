# Three nodes, each broker and controller, whose listener for clients has no login. Further replicas are only brokers.
#
#   openssl rand -base64 32 | kubectl create secret generic klamm-nodes --from-file=secret=/dev/stdin
#   kubectl apply -f deploy/kubernetes/klamm.yaml
#   kubectl rollout status statefulset/klamm
#
# Clients inside the Kubernetes cluster begin at klamm:9092, or at klamm.NAMESPACE.svc:9092 from other namespaces.
# docs/operate/kubernetes.md says what to change, and has the Helm chart, which gives a secured cluster.
#
# The rest is generated from the chart, with values.yaml of this directory; a test compares.
---
# One node at a time may be taken away on purpose; the others go on.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "klamm"
  labels:
    app.kubernetes.io/component: node
    app.kubernetes.io/instance: klamm
    app.kubernetes.io/name: klamm
    app.kubernetes.io/version: 0.7.0
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {"app.kubernetes.io/name":"klamm"}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: "klamm"
  labels:
    app.kubernetes.io/component: node
    app.kubernetes.io/instance: klamm
    app.kubernetes.io/name: klamm
    app.kubernetes.io/version: 0.7.0
  annotations:
    helm.sh/resource-policy: keep
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: "klamm"
  labels:
    app.kubernetes.io/component: node
    app.kubernetes.io/instance: klamm
    app.kubernetes.io/name: klamm
    app.kubernetes.io/version: 0.7.0
data:
  # The chart's next upgrade learns from this whether it takes pods away.
  replicas: "3"
  # The pods of these ids run without their nodes from their next start on.
  maintenance: ""
  # Only pods of 0.4.0 read this. Later ones have their settings in the annotation klamm/server.properties.
  server.properties: ""
---
# A pod that is being deleted reads whether it is scaled away, and whether another one is down.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: "klamm"
  labels:
    app.kubernetes.io/component: node
    app.kubernetes.io/instance: klamm
    app.kubernetes.io/name: klamm
    app.kubernetes.io/version: 0.7.0
rules:
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get], resourceNames: ["klamm"]}
  - {apiGroups: [""], resources: [pods], verbs: [get], resourceNames: [klamm-0, klamm-1, klamm-2]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: "klamm"
  labels:
    app.kubernetes.io/component: node
    app.kubernetes.io/instance: klamm
    app.kubernetes.io/name: klamm
    app.kubernetes.io/version: 0.7.0
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: "klamm"}
subjects:
  - {kind: ServiceAccount, name: "klamm"}
---
# The bootstrap address for clients: any ready node. It returns the addresses of all nodes.
apiVersion: v1
kind: Service
metadata:
  name: "klamm"
  labels:
    app.kubernetes.io/component: node
    app.kubernetes.io/instance: klamm
    app.kubernetes.io/name: klamm
    app.kubernetes.io/version: 0.7.0
spec:
  selector: {"app.kubernetes.io/name":"klamm"}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
---
# Gives each pod a name of its own: klamm-0.klamm-nodes and so on.
apiVersion: v1
kind: Service
metadata:
  name: "klamm-nodes"
  labels:
    app.kubernetes.io/component: node
    app.kubernetes.io/instance: klamm
    app.kubernetes.io/name: klamm
    app.kubernetes.io/version: 0.7.0
spec:
  clusterIP: None
  # Nodes must find each other before any of them can be ready.
  publishNotReadyAddresses: true
  selector: {"app.kubernetes.io/name":"klamm"}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: controller, port: 9093, targetPort: controller}
    - {name: metrics, port: 9190, targetPort: metrics}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "klamm"
  labels:
    app.kubernetes.io/component: node
    app.kubernetes.io/instance: klamm
    app.kubernetes.io/name: klamm
    app.kubernetes.io/version: 0.7.0
spec:
  serviceName: klamm-nodes
  replicas: 3
  # With OrderedReady the second node would never start: the first is not ready without a majority of controllers.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {"app.kubernetes.io/name":"klamm"}
  template:
    metadata:
      labels:
        app.kubernetes.io/component: node
        app.kubernetes.io/instance: klamm
        app.kubernetes.io/name: klamm
      annotations:
        klamm/server.properties: ""
        prometheus.io/port: "9190"
        prometheus.io/scrape: "true"
    spec:
      # The time of preStop, and then more than klamm.shutdown.timeout.ms, in which the node hands over its partitions.
      terminationGracePeriodSeconds: 3645
      automountServiceAccountToken: true
      serviceAccountName: "klamm"
      enableServiceLinks: false
      securityContext:
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 1000
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app.kubernetes.io/name: klamm
            topologyKey: kubernetes.io/hostname
      containers:
        - name: klamm
          image: "klamm:0.7.0"
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          command:
            - bash
            - -euc
            - |
              # The id of a node is the number in its pod's name. Those from 3 on are no controllers.
              export KAFKA_NODE_ID=${POD_NAME##*-}
              if ((KAFKA_NODE_ID >= 3)); then
                export KAFKA_PROCESS_ROLES=broker KAFKA_LISTENERS=${KAFKA_LISTENERS%,CONTROLLER:*}
              fi
              # Commands under `kubectl exec` lack the variables of this script, and read them from this file.
              {
                cat /run/klamm-settings/server.properties
                printf '\n%s' "node.id=$KAFKA_NODE_ID" "process.roles=$KAFKA_PROCESS_ROLES" "listeners=$KAFKA_LISTENERS" \
                  "advertised.listeners=$KAFKA_ADVERTISED_LISTENERS"
              } > "$KLAMM_SERVER_CONFIG"
              if [[ " $(cat /run/klamm-config/maintenance 2> /dev/null) " == *" $KAFKA_NODE_ID "* ]]; then
                echo "node $KAFKA_NODE_ID is listed in maintenance, so this pod runs without it"
                exec klamm kubernetes idle
              fi
              if ((KAFKA_NODE_ID >= 3)); then
                # A new broker leads new topics at once, so clients must find its name first. DNS learns the name a moment after
                # the pod has started, and may remember an earlier miss for 30 s. Opening a UDP socket only looks the name up.
                name=${KAFKA_ADVERTISED_LISTENERS#*//}
                until sleep 2 && timeout 5 bash -c ': < "/dev/udp/$0/9092"' "${name%%:*}" 2> /dev/null; do
                  echo "waiting until DNS knows ${name%%:*}"
                done
              fi
              exec klamm server /run/klamm-settings/server.properties
            - klamm
          # A pod that is scaled away first moves its replicas, and any other waits while the cluster cannot spare it.
          lifecycle:
            preStop:
              exec:
                command: [bash, -c, 'klamm kubernetes pre-stop --pod "$POD_NAME" --at-most 3600 2> /proc/1/fd/2']
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: CLUSTER_ID
              value: "klamm"
            - {name: KLAMM_SERVER_CONFIG, value: /run/klamm-work/server.properties}
            - {name: KAFKA_PROCESS_ROLES, value: "broker,controller"}
            - name: KAFKA_LISTENERS
              value: PLAINTEXT://:9092,CONTROLLER://:9093
            - name: KAFKA_ADVERTISED_LISTENERS
              value: PLAINTEXT://$(POD_NAME).klamm-nodes.$(POD_NAMESPACE).svc:9092
            - name: KAFKA_LISTENER_SECURITY_PROTOCOL_MAP
              value: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
            - {name: KAFKA_INTER_BROKER_LISTENER_NAME, value: "PLAINTEXT"}
            - {name: KAFKA_CONTROLLER_LISTENER_NAMES, value: CONTROLLER}
            - name: KAFKA_CONTROLLER_QUORUM_VOTERS
              value: 0@klamm-0.klamm-nodes:9093,1@klamm-1.klamm-nodes:9093,2@klamm-2.klamm-nodes:9093
            # With it, the nodes authenticate and encrypt their links. Without it, any pod could call the controllers.
            - {name: KAFKA_KLAMM_NODE_SECRET_FILE, value: /run/klamm/secret}
            # Not the root of the volume, where a file system may have its lost+found.
            - {name: KAFKA_LOG_DIRS, value: /var/lib/klamm/data}
            # The probes come from outside the pod.
            - {name: KAFKA_KLAMM_ADMIN_LISTENER, value: "0.0.0.0:9190"}
            - {name: KAFKA_DEFAULT_REPLICATION_FACTOR, value: "3"}
            - {name: KAFKA_MIN_INSYNC_REPLICAS, value: "2"}
            - {name: KAFKA_KLAMM_NODE_TLS, value: "enforced"}
            - {name: KAFKA_KLAMM_LOG_FORMAT, value: "json"}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: controller, containerPort: 9093}
            - {name: metrics, containerPort: 9190}
          # After a crash a node reads what it had not flushed; until then it is alive and not ready.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            failureThreshold: 150
            terminationGracePeriodSeconds: 45
          # A node that waits for others is not ready either, and a restart would only delay the cluster.
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 45
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            limits:
              memory: 4Gi
            requests:
              cpu: 500m
              memory: 1Gi
          volumeMounts:
            - {name: data, mountPath: /var/lib/klamm}
            - {name: secret, mountPath: /run/klamm, readOnly: true}
            - {name: config, mountPath: /run/klamm-config, readOnly: true}
            - {name: settings, mountPath: /run/klamm-settings, readOnly: true}
            - {name: work, mountPath: /run/klamm-work}
      volumes:
        # The pods wait until it exists. The mode is 0440: the nodes read it by fsGroup.
        - name: secret
          secret: {secretName: "klamm-nodes", defaultMode: 288}
        - name: config
          configMap: {name: "klamm"}
        - name: settings
          downwardAPI:
            items:
              - path: server.properties
                fieldRef: {fieldPath: "metadata.annotations['klamm/server.properties']"}
        - {name: work, emptyDir: {medium: Memory}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
