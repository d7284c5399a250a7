apiVersion: v2
name: ringside-sql
description: A few ringside processes that serve a cluster's SQL port behind a Service.
type: application
version: 0.6.0-dev
appVersion: "0.6.0-dev"
kubeVersion: ">=1.30.0-0" # for the preStop action sleep, since the image has no such program
