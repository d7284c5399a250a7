apiVersion: batch/v1
kind: Job
metadata:
  name: migrate
  labels:
    ringside.example/sidecar: "true"
spec:
  template:
    spec:
      restartPolicy: Never
      terminationGracePeriodSeconds: 45 # what the program needs, and then 15 s for the sidecar
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: migrate # the Job is complete when this ends; the kubelet then stops the sidecar
          image: registry.example.com/app:change-me
          args: [migrate]
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
