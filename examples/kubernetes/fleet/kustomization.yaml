# An application whose sidecars have only the Redis port. values.yaml installs the SQL Service beside it.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../app
components:
  - ../sidecar
configMapGenerator:
  - name: ringside
    files: [ringside.yaml]
    options: { disableNameSuffixHash: true } # the sidecars reload the file; a new name would restart the application
images:
  # No image is published: build and push your own (../README.md), and name it here.
  - { name: ringside, newName: registry.example.com/ringside, newTag: change-me }
