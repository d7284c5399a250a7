# ringside processes find each other by this name. It resolves to all pods with a sidecar, and those of the SQL Service.
apiVersion: v1
kind: Service
metadata:
  name: ringside-gossip
spec:
  clusterIP: None
  publishNotReadyAddresses: true # pods that start at the same time must find each other too
  selector: { ringside.example/gossip: "true" }
  ports:
    - { name: gossip, port: 7946, protocol: TCP }
    - { name: gossip-udp, port: 7946, protocol: UDP }
