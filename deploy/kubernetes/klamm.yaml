# Three nodes, each broker and controller. Further replicas are only brokers.
#
#   openssl rand -base64 32 | kubectl create secret generic klamm-nodes --from-file=secret=/dev/stdin
#   kubectl apply -f deploy/kubernetes/klamm.yaml
#   kubectl rollout status statefulset/klamm
#
# Clients inside the Kubernetes cluster begin at klamm:9092, or at klamm.NAMESPACE.svc:9092 from other namespaces.
# docs/operate/containers.md says what to change, and what to leave alone.

# The bootstrap address for clients: any ready node. It returns the addresses of all nodes.
apiVersion: v1
kind: Service
metadata:
  name: klamm
  labels: {app.kubernetes.io/name: klamm}
spec:
  selector: {app.kubernetes.io/name: klamm}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
---
# Gives each pod a name of its own: klamm-0.klamm-nodes and so on.
apiVersion: v1
kind: Service
metadata:
  name: klamm-nodes
  labels: {app.kubernetes.io/name: klamm}
spec:
  clusterIP: None
  # Nodes must find each other before any of them can be ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: klamm}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: controller, port: 9093, targetPort: controller}
    - {name: metrics, port: 9190, targetPort: metrics}
---
# One node at a time may be taken away on purpose; the other two go on.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: klamm
  labels: {app.kubernetes.io/name: klamm}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: klamm}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: klamm
  labels: {app.kubernetes.io/name: klamm}
spec:
  serviceName: klamm-nodes
  replicas: 3
  # With OrderedReady the second node would never start: the first is not ready without a majority of controllers.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: klamm}
  template:
    metadata:
      labels: {app.kubernetes.io/name: klamm}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9190"
    spec:
      # More than klamm.shutdown.timeout.ms, which is 30 s.
      terminationGracePeriodSeconds: 45
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # Two nodes on one machine would go down together.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: klamm}
      containers:
        - name: klamm
          image: klamm
          # The id of a node is the number in its pod's name. Those from 3 on are no controllers.
          command:
            - sh
            - -c
            - |
              export KAFKA_NODE_ID="${POD_NAME##*-}"
              if [ "$KAFKA_NODE_ID" -ge 3 ]; then export KAFKA_PROCESS_ROLES=broker KAFKA_LISTENERS=PLAINTEXT://:9092; fi
              exec klamm server
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: CLUSTER_ID, value: klamm}
            - {name: KAFKA_PROCESS_ROLES, value: "broker,controller"}
            - {name: KAFKA_LISTENERS, value: "PLAINTEXT://:9092,CONTROLLER://:9093"}
            - {name: KAFKA_ADVERTISED_LISTENERS, value: "PLAINTEXT://$(POD_NAME).klamm-nodes.$(POD_NAMESPACE).svc:9092"}
            - {name: KAFKA_CONTROLLER_LISTENER_NAMES, value: CONTROLLER}
            - name: KAFKA_CONTROLLER_QUORUM_VOTERS
              value: 0@klamm-0.klamm-nodes:9093,1@klamm-1.klamm-nodes:9093,2@klamm-2.klamm-nodes:9093
            # With it, the nodes authenticate and encrypt their links. Without it, any pod could call the controllers.
            - {name: KAFKA_KLAMM_NODE_SECRET_FILE, value: /run/klamm/secret}
            # To secure a running open cluster node by node, see docs/operate/containers.md.
            - {name: KAFKA_KLAMM_NODE_TLS, value: enforced}
            # Not the root of the volume, where a file system may have its lost+found.
            - {name: KAFKA_LOG_DIRS, value: /var/lib/klamm/data}
            - {name: KAFKA_DEFAULT_REPLICATION_FACTOR, value: "3"}
            - {name: KAFKA_MIN_INSYNC_REPLICAS, value: "2"}
            # The probes come from outside the pod.
            - {name: KAFKA_KLAMM_ADMIN_LISTENER, value: "0.0.0.0:9190"}
            - {name: KAFKA_KLAMM_LOG_FORMAT, value: json}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: controller, containerPort: 9093}
            - {name: metrics, containerPort: 9190}
          # After a crash a node reads what it had not flushed; until then it is alive and not ready.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/klamm}
            - {name: secret, mountPath: /run/klamm, readOnly: true}
      volumes:
        # It is not in this file, where everyone could read it. The pods wait until it is created.
        - name: secret
          # The mode is 0440: the nodes read it by fsGroup.
          secret: {secretName: klamm-nodes, defaultMode: 288}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
