# Builds the image from this checkout, and runs it. docs/getting-started/compose-and-ci.md has the steps.
# The name selects the volume, so two checkouts need different ones.
name: ${COMPOSE_PROJECT_NAME:?put a name in .env that no other project has. To keep a store that Cairn 0.7.0 or earlier created, put COMPOSE_PROJECT_NAME=cairn there}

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
