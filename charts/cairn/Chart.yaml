apiVersion: v2
name: cairn
description: S3 object storage replicated across three zones, with buckets as Kubernetes resources
type: application
version: 0.8.0
appVersion: "0.8.0"
# The CRD uses CEL validation rules, and the gateways use the preStop sleep action.
kubeVersion: ">=1.30.0-0"
keywords: [s3, object-storage, bucket]
