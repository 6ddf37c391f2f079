#!/bin/sh
# Runs etcd with these arguments. A peer needs a certificate from the cluster's CA, but may connect from another address, as it
# does behind NAT. etcd 3.6 has renamed that setting, and 3.7 reads only the new name.
case $("$1" --version) in
"etcd Version: 3."[45].*) export ETCD_EXPERIMENTAL_PEER_SKIP_CLIENT_SAN_VERIFICATION=true ;;
*) export ETCD_PEER_SKIP_CLIENT_SAN_VERIFICATION=true ;;
esac
exec "$@"
