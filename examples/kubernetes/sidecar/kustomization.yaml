# Adds the sidecar to each Deployment, StatefulSet, DaemonSet, Job and CronJob with the label below. The kustomization
# that uses this component provides the ConfigMap and the Secret, both named ringside, and the name of the image.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - service.yaml
configurations:
  - references.yaml
patches:
  - path: patch.yaml
    target: { kind: Deployment|StatefulSet|DaemonSet|Job, labelSelector: ringside.example/sidecar=true }
  - path: cronjob-patch.yaml
    target: { kind: CronJob, labelSelector: ringside.example/sidecar=true }
