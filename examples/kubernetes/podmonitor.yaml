# For the Prometheus Operator: scrapes the sidecars with the token that opens only /metrics. The chart has its own.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: ringside
spec:
  selector:
    matchLabels: { ringside.example/sidecar: "true" }
  podMetricsEndpoints:
    - port: ringside-admin
      path: /metrics
      authorization:
        credentials: { name: ringside, key: metrics-token }
      relabelings:
        - { action: replace, targetLabel: job, replacement: ringside } # the job that the alerts name
