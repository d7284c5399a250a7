apiVersion: apps/v1
kind: Deployment
metadata:
  name: app
  labels: { app.kubernetes.io/name: app }
spec:
  replicas: 3
  selector:
    matchLabels: { app.kubernetes.io/name: app }
  strategy:
    rollingUpdate: { maxUnavailable: 0, maxSurge: 1 }
  template:
    metadata:
      labels: { app.kubernetes.io/name: app, ringside.example/gossip: prod }
    spec:
      # preStop of the application, its own end, and 10 s at most for the sidecar's.
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      initContainers:
        - name: ringside
          image: ringside # kustomization.yaml says which one
          restartPolicy: Always # which makes it a sidecar: it starts before the containers below and ends after them
          args: ["serve", "-c", "/etc/ringside/ringside.yaml"]
          envFrom:
            - secretRef: { name: ringside }
          env:
            - { name: GOMEMLIMIT, value: 400MiB } # below the limit of memory, so that the collector works before the kernel does
          ports:
            - { name: admin, containerPort: 6381 }
            - { name: gossip, containerPort: 7946, protocol: TCP }
            - { name: gossip-udp, containerPort: 7946, protocol: UDP }
          startupProbe:
            exec: { command: ["/ringside", "health", "--ready"] }
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: 120
          readinessProbe:
            exec: { command: ["/ringside", "health", "--ready"] }
            periodSeconds: 5
            timeoutSeconds: 3
          livenessProbe:
            exec: { command: ["/ringside", "health"] }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests: { cpu: 250m, memory: 64Mi }
            limits: { memory: 512Mi } # none on the processor: one that is held back answers late, and its owner votes against healthy servers
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: config, mountPath: /etc/ringside, readOnly: true }
            - { name: state, mountPath: /var/lib/ringside }
      containers:
        - name: app
          image: redis:7 # stands for your application; it speaks to 127.0.0.1:6380
          command: ["sh", "-c", "trap 'exit 0' TERM; while :; do redis-cli -p 6380 GET user:1; sleep 1; done"]
          lifecycle:
            preStop:
              exec: { command: ["sleep", "5"] } # until load balancers have taken the pod out; the sidecar serves all the while
          resources:
            requests: { cpu: 100m, memory: 32Mi }
            limits: { memory: 128Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
      volumes:
        - name: config
          configMap: { name: ringside }
        - name: state
          emptyDir: { sizeLimit: 64Mi }
