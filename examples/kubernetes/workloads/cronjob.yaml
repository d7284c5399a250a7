apiVersion: batch/v1
kind: CronJob
metadata:
  name: report
  labels:
    ringside.example/sidecar: "true"
spec:
  schedule: "0 3 * * *"
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          terminationGracePeriodSeconds: 45
          securityContext:
            runAsNonRoot: true
            runAsUser: 1000
            seccompProfile: { type: RuntimeDefault }
          containers:
            - name: report
              image: registry.example.com/app:change-me
              args: [report]
              securityContext:
                allowPrivilegeEscalation: false
                capabilities: { drop: [ALL] }
