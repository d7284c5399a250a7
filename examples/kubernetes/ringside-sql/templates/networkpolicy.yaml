{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "ringside-sql.metadata" . | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "ringside-sql.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        {{- toYaml .Values.networkPolicy.sqlFrom | nindent 8 }}
      ports:
        - { port: 6432, protocol: TCP }
    - from:
        {{- toYaml .Values.networkPolicy.adminFrom | nindent 8 }}
      ports:
        - { port: 6381, protocol: TCP }
    - from:
        - podSelector:
            matchLabels:
              {{- include "ringside-sql.gossip" . | nindent 14 }}
      ports:
        - { port: 7946, protocol: TCP }
        - { port: 7946, protocol: UDP }
{{- end }}
