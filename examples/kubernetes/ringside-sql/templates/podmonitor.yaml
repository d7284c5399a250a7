{{- if .Values.podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "ringside-sql.metadata" . | nindent 2 }}
    {{- with .Values.podMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "ringside-sql.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: ringside-admin
      path: /metrics
      authorization:
        credentials:
          name: {{ quote .Values.secret }}
          key: {{ quote .Values.podMonitor.tokenKey }}
      relabelings:
        - { action: replace, targetLabel: job, replacement: ringside } # the job that the alerts name
{{- end }}
