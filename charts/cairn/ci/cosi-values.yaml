# The COSI driver, with the classes of a Cozystack tenant.
image:
  repository: registry.example/cairn
cosi:
  enabled: true
  driverName: tenant-root.seaweedfs.objectstorage.k8s.io
  className: tenant-root
  pools: [ssd]
