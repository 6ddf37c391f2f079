#!/bin/sh
# Configures mutual TLS on every port of a SeaweedFS server, and runs the command that starts it (ADR 124).
#
#   start-seaweedfs.sh CERTIFICATES_DIRECTORY CONFIGURATION_DIRECTORY COMMAND...
set -eu
certificates=$1
configuration=$2
shift 2

# The chart can check only a tag that names the version.
version=$(weed version | awk 'NR == 1 { print $3 }')
case $version in
[0-3].* | 4.[01][0-9] | 4.2[01])
  echo "SeaweedFS $version does not reload renewed certificates. Set clusters.seaweedfs.image to 4.22 or later." >&2
  exit 1
  ;;
esac

# The HTTPS port reads its CA only once. The liveness probe compares this copy with the original.
cat "$certificates/ca.crt" >"$configuration/ca.crt"
{
  echo 'https.client.enabled = true'
  for table in grpc https.master https.volume https.client; do
    echo "$table.ca = \"$configuration/ca.crt\""
  done
  for table in grpc.master grpc.volume grpc.client https.master https.volume https.client; do
    echo "$table.cert = \"$certificates/server.pem\""
    echo "$table.key = \"$certificates/server.pem\""
  done
} >"$configuration/security.toml"
exec "$@"
