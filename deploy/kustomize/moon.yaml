---
# Source: moon/templates/policies.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: moon
  labels:
    app.kubernetes.io/name: moon
    app.kubernetes.io/instance: "moon"
    app.kubernetes.io/version: "0.4.0"
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: moon
      app.kubernetes.io/instance: "moon"
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 6379}, {port: 6380}, {port: 9100}]
    - ports: [{port: 16379}]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: moon
              app.kubernetes.io/instance: "moon"

---
# Source: moon/templates/policies.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: moon
  labels:
    app.kubernetes.io/name: moon
    app.kubernetes.io/instance: "moon"
    app.kubernetes.io/version: "0.4.0"
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: moon
      app.kubernetes.io/instance: "moon"
---
# Source: moon/templates/configmap.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: moon
  labels:
    app.kubernetes.io/name: moon
    app.kubernetes.io/instance: "moon"
    app.kubernetes.io/version: "0.4.0"
data:
  moon.conf: |
    dir /data
    shards 0
    maxmemory 1500mb
    admin-bind * -::*
    admin-hosts moon *.svc *.svc.cluster.local
    admin-metrics-login no
    tls-cluster no
    cluster-enabled yes
    cluster-proxy-port 6380
    cluster-proxy-identity standalone
    cluster-preferred-endpoint-type hostname
  # A change of shape.conf restarts no pod. New pods and the Helm hook apply it to the cluster.
  shape.conf: |
    cluster-initial-nodes 6
    cluster-initial-replicas 1
    cluster-shape primaries 3 replicas 1 mode any min-in-sync 1 replace-after 300

---
# Source: moon/templates/services.yaml
apiVersion: v1
kind: Service
metadata:
  name: moon
  labels:
    app.kubernetes.io/name: moon
    app.kubernetes.io/instance: "moon"
    app.kubernetes.io/version: "0.4.0"
spec:
  selector:
    app.kubernetes.io/name: moon
    app.kubernetes.io/instance: "moon"
  sessionAffinity: ClientIP # a console login is valid on only one node
  ports:
    - {name: redis, port: 6379, targetPort: redis}
    - {name: plain, port: 6380, targetPort: plain} # for clients without cluster support
    - {name: admin, port: 9100, targetPort: admin}
---
# Source: moon/templates/services.yaml
apiVersion: v1
kind: Service
metadata:
  name: moon-headless
  labels:
    app.kubernetes.io/name: moon
    app.kubernetes.io/instance: "moon"
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/component: members
spec:
  clusterIP: None
  publishNotReadyAddresses: true # pods must find each other to become ready
  selector:
    app.kubernetes.io/name: moon
    app.kubernetes.io/instance: "moon"
  ports:
    - {name: redis, port: 6379, targetPort: redis}
    - {name: admin, port: 9100, targetPort: admin}
    - {name: bus, port: 16379, targetPort: bus}

---
# Source: moon/templates/statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: moon
  labels:
    app.kubernetes.io/name: moon
    app.kubernetes.io/instance: "moon"
    app.kubernetes.io/version: "0.4.0"
spec:
  serviceName: moon-headless
  replicas: 6
  podManagementPolicy: Parallel # start all pods at once, because none is ready before all have joined
  minReadySeconds: 5
  selector:
    matchLabels:
      app.kubernetes.io/name: moon
      app.kubernetes.io/instance: "moon"
  template:
    metadata:
      labels:
        app.kubernetes.io/name: moon
        app.kubernetes.io/instance: "moon"
        app.kubernetes.io/version: "0.4.0"
      annotations:
        checksum/config: 0d26150a97032f392e06e81c3d3f2d6ac20940cd78bf12c9bacd7dc52165d536
    spec:
      enableServiceLinks: false # the MOON_… variables of service links would be read as settings
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 120
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      imagePullSecrets: []
      nodeSelector: {}
      tolerations: []
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: moon
                    app.kubernetes.io/instance: "moon"
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: moon
              app.kubernetes.io/instance: "moon"
      containers:
        - name: moon
          image: "moon:0.4.0"
          imagePullPolicy: IfNotPresent
          args: [/etc/moon/moon.conf, --include, /etc/moon/shape.conf]
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: TMPDIR, value: /scratch} # A restore unpacks its backup there.
            - {name: MOON_CLUSTER_BUS_BIND, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: MOON_CLUSTER_ANNOUNCE_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: MOON_CLUSTER_ANNOUNCE_HOSTNAME, value: "$(POD_NAME).moon-headless.$(POD_NAMESPACE).svc.cluster.local"}
            - {name: MOON_CLUSTER_MACHINE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: MOON_AVAILABILITY_ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
            - name: MOON_CLUSTER_JOIN
              value: moon-0.moon-headless.$(POD_NAMESPACE).svc.cluster.local moon-1.moon-headless.$(POD_NAMESPACE).svc.cluster.local moon-2.moon-headless.$(POD_NAMESPACE).svc.cluster.local
            - {name: MOON_REQUIREPASS, valueFrom: {secretKeyRef: {name: "moon", key: password}}}
            - {name: MOONCTL_AUTH, value: "default:$(MOON_REQUIREPASS)"}
          ports:
            - {name: redis, containerPort: 6379}
            - {name: plain, containerPort: 6380}
            - {name: admin, containerPort: 9100}
            - {name: bus, containerPort: 16379}
          livenessProbe: # this probe also succeeds while the data is loading
            httpGet: {path: /healthz, port: admin, scheme: HTTP}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: admin, scheme: HTTP}
            periodSeconds: 3
            timeoutSeconds: 3
          lifecycle:
            preStop:
              exec:
                command: ["moonctl","node","drain","--yes","--wait=40s"]
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 500m
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: scratch, mountPath: /scratch}
            - {name: config, mountPath: /etc/moon, readOnly: true}
      volumes:
        - {name: scratch, emptyDir: {}}
        - {name: config, configMap: {name: moon}}
  volumeClaimTemplates: # these volumes are kept when the release is deleted
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: "8Gi"}
