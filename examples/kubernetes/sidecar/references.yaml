# Tells Kustomize where the pods name the gossip Service, so that namePrefix and nameSuffix apply there too.
nameReference:
  - kind: Service
    version: v1
    fieldSpecs:
      - path: spec/template/metadata/annotations/ringside.example\/gossip-service
      - path: spec/jobTemplate/spec/template/metadata/annotations/ringside.example\/gossip-service
