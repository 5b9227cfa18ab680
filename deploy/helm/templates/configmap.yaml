{{- define "moon.conf" -}}
{{- $name := include "moon.name" . }}
    dir /data
    shards {{ .Values.shards }}
    maxmemory {{ .Values.maxmemory }}
    admin-bind * -::*
    admin-hosts {{ concat (list $name "*.svc" (print "*.svc." .Values.clusterDomain)) (.Values.admin.hosts | default list) | join " " }}
    admin-metrics-login {{ ternary "no" "yes" (not .Values.metrics.login) }}
    {{- if not .Values.auth.enabled }}
    protected-mode no
    admin-protected-mode no
    {{- end }}
    {{- if .Values.auth.aclSecret }}
    aclfile /etc/moon-acl/users.acl
    {{- end }}
    {{- if (.Values.encryption | default dict).existingSecret }}
    encryption-at-rest aes-256-gcm
    encryption-key-file /etc/moon-keys/keys
    {{- end }}
    {{- if .Values.tls.existingSecret }}
    port 0
    tls-port 6379
    admin-tls yes
    tls-cert-file /etc/moon-tls/tls.crt
    tls-key-file /etc/moon-tls/tls.key
    tls-ca-cert-file /etc/moon-tls/ca.crt
    tls-auth-clients {{ ternary "no" "yes" (not .Values.tls.clientCertificates) }}
    tls-cluster-name *.{{ $name }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
    {{- end }}
    {{- if .Values.cluster.enabled }}
    tls-cluster {{ ternary "no" "yes" (empty .Values.tls.existingSecret) }}
    cluster-enabled yes
    cluster-proxy{{ if .Values.tls.existingSecret }}-tls{{ end }}-port 6380
    {{- if eq (include "moon.identity" .) "standalone" }}
    cluster-proxy-identity standalone
    {{- end }}
    cluster-preferred-endpoint-type hostname
    {{- end }}
    {{- with .Values.config }}
    {{- . | nindent 4 }}
    {{- end }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "moon.name" . }}
  labels: {{- include "moon.labels" . | nindent 4 }}
data:
  moon.conf: |{{ include "moon.conf" . }}
  {{- if .Values.cluster.enabled }}
  # A change of shape.conf restarts no pod. New pods and the Helm hook apply it to the cluster.
  shape.conf: |
    cluster-initial-nodes {{ include "moon.pods" . }}
    cluster-initial-replicas {{ .Values.cluster.replicas }}
    {{- with .Values.cluster.tagRules }}
    cluster-initial-tag-rules {{ join " " . | quote }}
    {{- end }}
    cluster-shape {{ include "moon.shape" . }}
  {{- end }}
