{{- /* On a scale-down, Kubernetes deletes the surplus pods at once. So this job first gives the cluster its new shape, and ends
when the data has left those pods. If it fails, the release stays as it was. A rollback runs the job of the revision that it returns to. */ -}}
{{- $name := include "moon.name" . -}}
{{- $pods := include "moon.pods" . | int -}}
{{- $present := include "moon.presentPods" . | int -}}
{{- $before := lookup "v1" "ConfigMap" .Release.Namespace $name | dig "data" "shape.conf" "" -}}
{{- $reshaped := and $before (not (contains (print (include "moon.shape" .) "\n") $before)) -}}
{{- $now := or (lt $pods $present) (and (eq $pods $present) $reshaped) -}}
{{- if .Values.cluster.enabled }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-shape
  annotations:
    helm.sh/hook: pre-rollback{{ if $now }},pre-upgrade{{ end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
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
        - name: shape
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- $shape := regexReplaceAll "([a-z-]+) (\\S+)" (include "moon.shape" .) "--$1=$2" }}
          {{- $where := printf "--host=%s.%s.svc.%s%s" $name .Release.Namespace .Values.clusterDomain (include "moon.tlsOptions" .) }}
          command: {{ printf "moonctl cluster set %s --ordinals=%d --yes --wait=%s %s" $shape $pods (dig "shrinkTimeout" "1h" .Values.cluster) $where | splitList " " | toJson }}
          {{- if .Values.auth.enabled }}
          env:
            - {name: PASSWORD, valueFrom: {secretKeyRef: {name: {{ include "moon.secret" . | quote }}, key: password}}}
            - {name: MOONCTL_AUTH, value: "default:$(PASSWORD)"}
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
