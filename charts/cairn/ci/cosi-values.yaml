# The COSI driver, with the classes of a Cozystack tenant.
image:
  repository: registry.example/cairn
cosi:
  enabled: true
  className: tenant-root
  pools: [ssd]
