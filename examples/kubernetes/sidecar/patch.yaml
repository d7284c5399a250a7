apiVersion: apps/v1
kind: Deployment
metadata:
  name: any # the target in kustomization.yaml chooses
spec:
  template:
    metadata:
      labels:
        ringside.example/sidecar: "true"
        ringside.example/gossip: "true"
      annotations:
        # Otherwise the emptyDir would keep the cluster autoscaler from removing the pod's node.
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: ringside-state
        ringside.example/gossip-service: ringside-gossip # Kustomize renames it with the Service
    spec:
      initContainers:
        - name: ringside
          image: ringside
          restartPolicy: Always # a native sidecar: it starts before the pod's other containers, and ends after them
          args: ["serve", "-c", "/etc/ringside/ringside.yaml"]
          env:
            - { name: GOMEMLIMIT, value: 400MiB } # below the memory limit, so that Go collects before the kernel kills
            - { name: GOMAXPROCS, value: "2" } # without a CPU limit it would run an event loop for each CPU of the node
            - name: GOSSIP_SERVICE # for gossip.join
              valueFrom:
                fieldRef: { fieldPath: "metadata.annotations['ringside.example/gossip-service']" }
          ports:
            - { name: ringside-admin, containerPort: 6381 }
          startupProbe: # holds the pod's other containers back until both ports answer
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
            requests: { cpu: 25m, memory: 256Mi } # an autoscaler counts these in the pod's total
            limits: { memory: 512Mi } # none on the CPU: throttling would delay every request of the application
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
            seccompProfile: { type: RuntimeDefault }
          volumeMounts: # without subPath, which would keep the kubelet from updating the files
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
