apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - deployment.yaml
  - service.yaml
  - secret.yaml
  - networkpolicy.yaml
configMapGenerator:
  - name: ringside
    files: [ringside.yaml]
images:
  # No image is published: build and push your own (README.md), and name it here.
  - { name: ringside, newName: registry.example.com/ringside, newTag: change-me }
