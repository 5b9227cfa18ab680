{{- /* Declares the jobs that the nodes then run by themselves. It is tried again until the nodes have formed their cluster. */ -}}
{{- $name := include "moon.name" . -}}
{{- $backup := .Values.backup | default dict -}}
{{- $standby := .Values.standby | default dict -}}
{{- if and $backup.declared (not (hasPrefix "s3://" ($backup.url | default ""))) }}
{{- fail "backup.declared needs an s3:// URL in backup.url, because any pod may run the job" }}
{{- end }}
{{- if or $backup.declared $standby.source }}
{{- $words := list "moonctl" "cluster" "set" "--yes" (printf "--host=%s.%s.svc.%s" $name .Release.Namespace .Values.clusterDomain) }}
{{- $words = concat $words (include "moon.tlsOptions" . | splitList " " | compact) }}
{{- if $backup.declared }}
{{- $words = concat $words (list (print "--backup=" $backup.url) (print "--every=" ($backup.every | default "1d")) (print "--interval=" ($backup.interval | default "5s")) (print "--keep=" ($backup.keep | default "7d"))) }}
{{- end }}
{{- with $standby.source }}
{{- $words = append $words (print "--follow=" .) }}
{{- if and (hasPrefix "rediss://" .) $.Values.tls.existingSecret }}
{{- $words = concat $words (list "--source-cacert=/etc/moon-tls/ca.crt" "--source-cert=/etc/moon-tls/tls.crt" "--source-key=/etc/moon-tls/tls.key") }}
{{- end }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-jobs
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 5
  template:
    spec:
      restartPolicy: Never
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
        - name: jobs
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: {{ toJson $words }}
          {{- if and $backup.declared $backup.existingSecret }}
          envFrom:
            - secretRef: {name: {{ quote $backup.existingSecret }}}
          {{- end }}
          {{- if or .Values.auth.enabled $standby.existingSecret }}
          env:
            {{- if .Values.auth.enabled }}
            - {name: PASSWORD, valueFrom: {secretKeyRef: {name: {{ include "moon.secret" . | quote }}, key: password}}}
            - {name: MOONCTL_AUTH, value: "default:$(PASSWORD)"}
            {{- end }}
            {{- with $standby.existingSecret }}
            - {name: SOURCE_PASSWORD, valueFrom: {secretKeyRef: {name: {{ quote . }}, key: password}}}
            - {name: MOONCTL_SOURCE_AUTH, value: "default:$(SOURCE_PASSWORD)"}
            {{- end }}
          {{- end }}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      {{- with .Values.tls.existingSecret }}
          volumeMounts:
            - {name: tls, mountPath: /etc/moon-tls, readOnly: true}
      volumes:
        - {name: tls, secret: {secretName: {{ quote . }}}}
      {{- end }}
{{- end }}
