apiVersion: v1
kind: Service
metadata:
  {{- include "ringside-sql.metadata" . | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  selector:
    {{- include "ringside-sql.selector" . | nindent 4 }}
  # A driver cancels a statement over a new connection, which must reach the process that runs the statement.
  sessionAffinity: ClientIP
  sessionAffinityConfig:
    clientIP: { timeoutSeconds: 86400 }
  ports:
    - { name: sql, port: {{ .Values.service.port }}, targetPort: sql }
{{- if .Values.gossip.createService }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ quote .Values.gossip.service }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "ringside-sql.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # pods that start at the same time must find each other too
  selector:
    {{- include "ringside-sql.gossip" . | nindent 4 }}
  ports:
    - { name: gossip, port: 7946, protocol: TCP }
    - { name: gossip-udp, port: 7946, protocol: UDP }
{{- end }}
