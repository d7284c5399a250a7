# Adds the sidecar to each Deployment with the label below. The kustomization that uses this component provides the
# ConfigMap and the Secret, both named ringside, and the name of the image.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - service.yaml
patches:
  - path: patch.yaml
    target: { kind: Deployment, labelSelector: ringside.example/sidecar=true }
