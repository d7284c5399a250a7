apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: worker
  labels:
    ringside.example/sidecar: "true"
spec:
  serviceName: worker
  replicas: 2
  selector:
    matchLabels: { app.kubernetes.io/name: worker }
  template:
    metadata:
      labels: { app.kubernetes.io/name: worker }
    spec:
      terminationGracePeriodSeconds: 45
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile: { type: RuntimeDefault }
      initContainers:
        - name: database-proxy # stands for your vendor's, to which the shard's DSN leads; see proxy-first.yaml
          image: registry.example.com/database-proxy:change-me
          restartPolicy: Always
          startupProbe: # holds ringside back until the proxy listens; use the health check that yours has
            httpGet: { path: /startup, port: 9090 }
            periodSeconds: 1
            failureThreshold: 60
          securityContext: &restricted
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
        - name: prepare
          image: registry.example.com/app:change-me
          args: [prepare]
          securityContext: *restricted
      containers:
        - name: worker
          image: registry.example.com/app:change-me
          args: [work]
          securityContext: *restricted
