{{- if .Values.metrics.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "moon.name" . }}
  labels: {{- include "moon.labels" . | nindent 4 }}
    {{- with .Values.metrics.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "moon.selector" . | nindent 6 }}
      app.kubernetes.io/component: members
  endpoints:
    - port: admin
      path: /metrics
      {{- with .Values.tls.existingSecret }}
      scheme: https
      tlsConfig:
        serverName: {{ include "moon.tlsName" $ }}
        ca: {secret: {name: {{ quote . }}, key: ca.crt}}
      {{- end }}
      {{- if .Values.metrics.login }}
      {{- $secret := required "metrics.login with a ServiceMonitor needs metrics.scrapeSecret" .Values.metrics.scrapeSecret }}
      basicAuth:
        username: {name: {{ quote $secret }}, key: username}
        password: {name: {{ quote $secret }}, key: password}
      {{- end }}
{{- end }}
{{- if .Values.metrics.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "moon.name" . }}
  labels: {{- include "moon.labels" . | nindent 4 }}
    {{- with .Values.metrics.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec: {{- .Files.Get "files/alerts.yaml" | nindent 2 }}
{{- end }}
{{- if .Values.metrics.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "moon.name" . }}-dashboard
  labels: {{- include "moon.labels" . | nindent 4 }}
    grafana_dashboard: "1"
data:
  moon.json: {{ .Files.Get "files/dashboard.json" | toJson }}
{{- end }}
