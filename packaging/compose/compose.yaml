# Cairn for development and CI. docs/getting-started/compose-and-ci.md explains how to get the image and use this file.
# The name selects the volume. Compose's default is the directory's name, which all copies of this directory share.
name: ${COMPOSE_PROJECT_NAME:?put a name in .env that no other project has. To keep a store that Cairn 0.7.0 or earlier created, put COMPOSE_PROJECT_NAME=cairn there}

services:
  cairn:
    image: cairn:0.8.0
    environment:
      CAIRN_ROOT_ACCESS_KEY_ID: ${CAIRN_ROOT_ACCESS_KEY_ID:?choose an ID for the root key and put it in .env}
      CAIRN_ROOT_SECRET_ACCESS_KEY: ${CAIRN_ROOT_SECRET_ACCESS_KEY:?generate a secret for the root key and put it in .env}
      # More buckets, such as reports,media:public.
      CAIRN_BUCKETS: ${CAIRN_BUCKETS:-}
      CAIRN_MANIFEST: /etc/cairn/buckets
      # Remove this if you publish the console on another address than 127.0.0.1.
      CAIRN_CONSOLE_PUBLISHED_ON_LOCALHOST: "true"
    ports:
      - 127.0.0.1:9000:9000 # S3
      - 127.0.0.1:9002:9002 # the console
    volumes:
      - data:/data
      # With SELinux, z lets containers read the directory.
      - ./buckets:/etc/cairn/buckets:ro,z
    read_only: true
    # An image in the OCI format has no health check of its own.
    healthcheck:
      test: [CMD, /usr/bin/cairn, status, --ready]
      interval: 2s
      timeout: 10s
      start_period: 10m
      retries: 3
    # Running requests get 30 s, and then the gateway flushes its logs and closes the store.
    stop_grace_period: 70s

volumes:
  data:
