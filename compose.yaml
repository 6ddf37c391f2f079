# Builds the image from this checkout, and runs it. docs/getting-started/compose-and-ci.md has the steps.
name: cairn

services:
  cairn:
    extends:
      file: packaging/compose/compose.yaml
      service: cairn
    build: .
    # No image is published, so Compose must not ask a registry for one of this name.
    pull_policy: never

volumes:
  data:
