# Cairn creates the buckets of this directory at startup. docs/reference/bucket-resource.md lists the fields.
apiVersion: apps.cozystack.io/v1alpha1
kind: Bucket
metadata:
  name: uploads
spec:
  versioning: true
