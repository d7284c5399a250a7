# patch.yaml for a CronJob, which has its pod two levels deeper. Change both files alike.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: any # the target in kustomization.yaml chooses
spec:
  jobTemplate:
    spec:
      template:
        metadata:
          labels:
            ringside.example/sidecar: "true"
            ringside.example/gossip: "true"
          annotations:
            cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: ringside-state
            ringside.example/gossip-service: ringside-gossip
        spec:
          initContainers:
            - name: ringside
              image: ringside
              restartPolicy: Always
              args: ["serve", "-c", "/etc/ringside/ringside.yaml"]
              env:
                - { name: GOMEMLIMIT, value: 400MiB }
                - { name: GOMAXPROCS, value: "2" }
                - name: GOSSIP_SERVICE
                  valueFrom:
                    fieldRef: { fieldPath: "metadata.annotations['ringside.example/gossip-service']" }
              ports:
                - { name: ringside-admin, containerPort: 6381 }
              startupProbe:
                httpGet: { path: /readyz, port: ringside-admin }
                periodSeconds: 1
                timeoutSeconds: 3
                failureThreshold: 300
              readinessProbe:
                httpGet: { path: /readyz, port: ringside-admin }
                periodSeconds: 5
                timeoutSeconds: 3
              livenessProbe:
                httpGet: { path: /healthz, port: ringside-admin }
                periodSeconds: 10
                timeoutSeconds: 5
                failureThreshold: 6
              resources:
                requests: { cpu: 25m, memory: 256Mi }
                limits: { memory: 512Mi }
              securityContext:
                runAsNonRoot: true
                runAsUser: 65532
                runAsGroup: 65532
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: { drop: [ALL] }
                seccompProfile: { type: RuntimeDefault }
              volumeMounts:
                - { name: ringside-config, mountPath: /etc/ringside, readOnly: true }
                - { name: ringside-secrets, mountPath: /run/secrets/ringside, readOnly: true }
                - { name: ringside-state, mountPath: /var/lib/ringside }
          volumes:
            - name: ringside-config
              configMap: { name: ringside }
            - name: ringside-secrets
              secret: { secretName: ringside }
            - name: ringside-state
              emptyDir: { sizeLimit: 64Mi }
