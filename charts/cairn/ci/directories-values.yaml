# The minimum: one gateway on three volumes.
image:
  repository: registry.example/cairn
