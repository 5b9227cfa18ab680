apiVersion: v1
kind: Service
metadata:
  name: {{ include "moon.name" . }}
  labels: {{- include "moon.labels" . | nindent 4 }}
spec:
  selector: {{- include "moon.selector" . | nindent 4 }}
  sessionAffinity: ClientIP # a console login is valid on only one node
  ports:
    - {name: redis, port: 6379, targetPort: redis}
    {{- if .Values.cluster.enabled }}
    - {name: plain, port: 6380, targetPort: plain} # for clients without cluster support
    {{- end }}
    - {name: admin, port: 9100, targetPort: admin}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "moon.name" . }}-headless
  labels: {{- include "moon.labels" . | nindent 4 }}
    app.kubernetes.io/component: members
spec:
  clusterIP: None
  publishNotReadyAddresses: true # pods must find each other to become ready
  selector: {{- include "moon.selector" . | nindent 4 }}
  ports:
    - {name: redis, port: 6379, targetPort: redis}
    - {name: admin, port: 9100, targetPort: admin}
    - {name: bus, port: 16379, targetPort: bus}
