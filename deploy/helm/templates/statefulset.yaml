{{- $name := include "moon.name" . -}}
{{- $domain := printf "%s-headless.$(POD_NAMESPACE).svc.%s" $name .Values.clusterDomain -}}
{{- $scheme := ternary "HTTP" "HTTPS" (empty .Values.tls.existingSecret) -}}
{{- $zones := dig "zoneFromPodLabel" "auto" .Values.cluster | toString -}}
{{- include "moon.refuseLosses" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "moon.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-headless
  replicas: {{ include "moon.pods" . }}
  podManagementPolicy: Parallel # start all pods at once, because none is ready before all have joined
  minReadySeconds: 5
  selector:
    matchLabels: {{- include "moon.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "moon.labels" . | nindent 8 }}
      annotations:
        checksum/config: {{ include "moon.conf" . | sha256sum }}
        {{- with include "moon.givenPassword" . }}
        checksum/password: {{ print $.Release.Namespace $name . | sha256sum | trunc 6 | quote }} # too short to confirm a guess
        {{- end }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      enableServiceLinks: false # the MOON_… variables of service links would be read as settings
      automountServiceAccountToken: false
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      affinity:
        {{- with .Values.affinity }}{{ toYaml . | nindent 8 }}{{ else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "moon.selector" . | nindent 20 }}
        {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "moon.selector" . | nindent 14 }}
      containers:
        - name: moon
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [/etc/moon/moon.conf{{ if .Values.cluster.enabled }}, --include, /etc/moon/shape.conf{{ end }}]
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: TMPDIR, value: /scratch} # A restore unpacks its backup there.
            {{- if .Values.cluster.enabled }}
            - {name: MOON_CLUSTER_BUS_BIND, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: MOON_CLUSTER_ANNOUNCE_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: MOON_CLUSTER_ANNOUNCE_HOSTNAME, value: "$(POD_NAME).{{ $domain }}"}
            - {name: MOON_CLUSTER_MACHINE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            {{- if or (eq $zones "true") (and (eq $zones "auto") (semverCompare ">=1.35-0" .Capabilities.KubeVersion.Version)) }}
            - {name: MOON_AVAILABILITY_ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
            {{- end }}
            - name: MOON_CLUSTER_JOIN
              value: {{- range until (min 3 (include "moon.pods" .) | int) }} {{ $name }}-{{ . }}.{{ $domain }}{{ end }}
            {{- end }}
            {{- if .Values.auth.enabled }}
            - {name: MOON_REQUIREPASS, valueFrom: {secretKeyRef: {name: {{ include "moon.secret" . | quote }}, key: password}}}
            - {name: MOONCTL_AUTH, value: "default:$(MOON_REQUIREPASS)"}
            {{- end }}
          ports:
            - {name: redis, containerPort: 6379}
            - {name: plain, containerPort: 6380}
            - {name: admin, containerPort: 9100}
            - {name: bus, containerPort: 16379}
          livenessProbe: # this probe also succeeds while the data is loading
            httpGet: {path: /healthz, port: admin, scheme: {{ $scheme }}}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 3
            timeoutSeconds: 3
          {{- if and .Values.cluster.enabled .Values.cluster.replicas }}
          lifecycle:
            preStop:
              exec:
                command: {{ printf "moonctl node drain --yes --wait=%ds%s" (div .Values.terminationGracePeriodSeconds 3) (include "moon.tlsOptions" .) | splitList " " | toJson }}
          {{- end }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: scratch, mountPath: /scratch}
            - {name: config, mountPath: /etc/moon, readOnly: true}
            {{- include "moon.secretMounts" . }}
      volumes:
        - {name: scratch, emptyDir: {}}
        - {name: config, configMap: {name: {{ $name }}}}
        {{- include "moon.secretVolumes" . }}
  {{- if not .Values.persistence.enabled }}
        - {name: data, emptyDir: {}}
  {{- else }}
  volumeClaimTemplates: # these volumes are kept when the release is deleted
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .Values.persistence.size }}}
  {{- end }}
