{{- if .Values.cluster.enabled -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "moon.name" . }}
  labels: {{- include "moon.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "moon.selector" . | nindent 6 }}
{{- if .Values.networkPolicy }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "moon.name" . }}
  labels: {{- include "moon.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "moon.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 6379}, {port: 6380}, {port: 9100}]
    - ports: [{port: 16379}]
      from:
        - podSelector:
            matchLabels: {{- include "moon.selector" . | nindent 14 }}
{{- end }}
{{- end }}
