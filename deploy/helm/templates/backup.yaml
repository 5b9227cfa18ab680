{{- /* One pod makes the backups and archives the WAL. Its labels differ from the nodes', so no Service selects it. The defaults are
repeated here for `helm upgrade --reuse-values` from a chart without them. */ -}}
{{- $name := include "moon.name" . -}}
{{- $backup := .Values.backup | default dict -}}
{{- if and $backup.url (not $backup.declared) }}
{{- if and (hasPrefix "/" $backup.url) (not $backup.existingClaim) }}
{{- fail "backup.url is a directory, which would be lost with the pod: set backup.existingClaim" }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-backup
  labels: {{- include "moon.labels" . | nindent 4 }}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app.kubernetes.io/name: moon-backup, app.kubernetes.io/instance: {{ .Release.Name | quote }}}
  template:
    metadata:
      labels: {app.kubernetes.io/name: moon-backup, app.kubernetes.io/instance: {{ .Release.Name | quote }}}
      {{- with include "moon.givenPassword" . }}
      annotations:
        checksum/password: {{ print $.Release.Namespace $name . | sha256sum | trunc 6 | quote }} # too short to confirm a guess
      {{- end }}
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      containers:
        - name: backup
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- $schedule := printf "--every=%s --interval=%s --keep=%s" ($backup.every | default "1d") ($backup.interval | default "5s") ($backup.keep | default "7d") }}
          {{- if (.Values.encryption | default dict).existingSecret }}{{ $schedule = print $schedule " --key-file=/etc/moon-keys/keys" }}{{ end }}
          {{- $where := printf "--host=%s.%s.svc.%s%s" $name .Release.Namespace .Values.clusterDomain (include "moon.tlsOptions" .) }}
          command: {{ concat (list "moonctl" "backup" "run" $backup.url) (splitList " " (printf "%s %s" $schedule $where)) | toJson }}
          {{- with $backup.existingSecret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          env:
            - {name: TMPDIR, value: /scratch} # A restore unpacks its backup there.
          {{- if .Values.auth.enabled }}
            - {name: PASSWORD, valueFrom: {secretKeyRef: {name: {{ include "moon.secret" . | quote }}, key: password}}}
            - {name: MOONCTL_AUTH, value: "default:$(PASSWORD)"}
          {{- end }}
          resources: {{ $backup.resources | default dict | toJson }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: scratch, mountPath: /scratch}
            {{- if $backup.existingClaim }}
            - {name: backup, mountPath: /backup}
            {{- end }}
            {{- include "moon.secretMounts" . }}
      volumes:
        - {name: scratch, emptyDir: {}}
        {{- with $backup.existingClaim }}
        - {name: backup, persistentVolumeClaim: {claimName: {{ quote . }}}}
        {{- end }}
        {{- include "moon.secretVolumes" . }}
{{- end }}
