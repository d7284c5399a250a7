{{- range .Values.env }}
{{- if has .name (list "GOMEMLIMIT" "GOMAXPROCS") }}
{{- fail (printf "env has %s, which the chart sets: change goMemLimit or resources instead" .name) }}
{{- end }}
{{- if eq .name "GOSSIP_SERVICE" }}
{{- fail "env has GOSSIP_SERVICE, which the chart sets: change gossip.service instead" }}
{{- end }}
{{- end -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "ringside-sql.metadata" . | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  selector:
    matchLabels:
      {{- include "ringside-sql.selector" . | nindent 6 }}
  strategy:
    rollingUpdate: { maxUnavailable: 0, maxSurge: 1 }
  template:
    metadata:
      labels:
        {{- include "ringside-sql.selector" . | nindent 8 }}
        {{- include "ringside-sql.gossip" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- /* No checksum of the ConfigMap: the process reloads it, and a new pod would disconnect the clients. */}}
      annotations:
        {{- /* Otherwise the emptyDir would keep the cluster autoscaler from removing the pod's node. */}}
        {{- $evictable := dict "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" "state" }}
        {{- merge (dict) (.Values.podAnnotations | default dict) $evictable | toYaml | nindent 8 }}
    spec:
      # After the delay, open transactions have 10 s, and leaving the cluster takes a moment more.
      terminationGracePeriodSeconds: {{ add .Values.shutdownDelaySeconds 20 }}
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      automountServiceAccountToken: {{ .Values.automountServiceAccountToken }}
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity:
        {{- if .Values.affinity }}
        {{- toYaml .Values.affinity | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range $key, $weight := dict "kubernetes.io/hostname" 100 "topology.kubernetes.io/zone" 50 }}
            - weight: {{ $weight }}
              podAffinityTerm:
                topologyKey: {{ $key }}
                labelSelector:
                  matchLabels:
                    {{- include "ringside-sql.selector" $ | nindent 20 }}
            {{- end }}
        {{- end }}
      {{- with .Values.initContainers }}
      initContainers:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: ringside
          {{- $repository := required "image.repository is empty: name your image of ringside" .Values.image.repository }}
          image: "{{ $repository }}:{{ required "image.tag is empty" .Values.image.tag }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: ["serve", "-c", "/etc/ringside/ringside.yaml"]
          env:
            - name: GOMEMLIMIT
              value: {{ .Values.goMemLimit }}
            - name: GOMAXPROCS
              valueFrom:
                resourceFieldRef: { resource: requests.cpu, divisor: "1" }
            - name: GOSSIP_SERVICE
              value: {{ quote .Values.gossip.service }}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with .Values.envFrom }}
          envFrom:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - { name: sql, containerPort: 6432 }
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
          lifecycle:
            preStop: # SIGTERM closes the port at once, so it must wait until no node sends new clients here
              sleep: { seconds: {{ .Values.shutdownDelaySeconds }} }
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: config, mountPath: /etc/ringside, readOnly: true }
            - { name: secrets, mountPath: /run/secrets/ringside, readOnly: true }
            - { name: tls, mountPath: /run/secrets/ringside-tls, readOnly: true }
            - { name: state, mountPath: /var/lib/ringside }
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ include "ringside-sql.name" . }}
        - name: secrets
          secret:
            secretName: {{ quote .Values.secret }}
            defaultMode: 288 # 0440
        - name: tls
          secret:
            secretName: {{ required "tlsSecret is empty: beyond loopback the SQL port needs a certificate" .Values.tlsSecret | quote }}
            defaultMode: 288
        - name: state
          emptyDir: { sizeLimit: 64Mi }
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
