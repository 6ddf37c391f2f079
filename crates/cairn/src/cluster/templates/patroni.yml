# {{ header }}
{% set data = host.database ~ "/cairn-postgresql" %}
{% set kind = "hostssl" if cluster.tls else "host" %}
{% set method = "scram-sha-256 clientcert=verify-ca" if cluster.tls else "scram-sha-256" %}
scope: cairn
name: "{{ host.name }}"
# This tag promises the pre_promote and bin_name below. The promotion gate creates no record while a member lacks it.
tags:
  cairn_gate: true

restapi:
  listen: {{ host.address }}:8008
  connect_address: {{ host.address }}:8008
  authentication: {username: patroni, password: "{{ secrets[used.directory ~ 'patroni-password'] }}"}
{% if cluster.tls %}
  cafile: /etc/cairn/patroni/ca.crt
  certfile: /etc/cairn/patroni/host.crt
  keyfile: /etc/cairn/patroni/host.key
  verify_client: required

ctl:
  cacert: /etc/cairn/patroni/ca.crt
  certfile: /etc/cairn/patroni/host.crt
  keyfile: /etc/cairn/patroni/host.key
{% endif %}

etcd3:
  # Only the local member. Patroni could otherwise be watching the lost one, and miss an early failover.
  hosts: ["{{ host.address }}:2379"]
  use_proxies: true
  protocol: {{ scheme }}
{% if cluster.tls %}
  cacert: /etc/cairn/patroni/ca.crt
  cert: /etc/cairn/patroni/host.crt
  key: /etc/cairn/patroni/host.key
{% endif %}

# This section applies when the cluster is created. Afterwards, use `patronictl edit-config`.
# cairn-upkeep adds member_slots_ttl, maximum_lag_on_failover and check_timeline, to older clusters too.
bootstrap:
  dcs:
    # The lowest ttl that Patroni accepts. One loop and two retry timeouts must fit in it.
    ttl: 20
    loop_wait: 5
    retry_timeout: 7
    synchronous_mode: quorum
    synchronous_mode_strict: true
    # No limit. The quorum protects every commit, and the default refuses both standbys after a short stall of replication.
    maximum_lag_on_failover: 4611686018427387904
    # A server on an earlier timeline must not win an election by its higher WAL position.
    check_timeline: true
    postgresql:
      use_pg_rewind: true
      # install.sh adds shared_buffers, max_wal_size and max_slot_wal_keep_size, from the sizes of the memory and the disk.
      parameters:
        max_connections: {{ connections }}
        max_locks_per_transaction: 256
        wal_keep_size: 256MB
        # A new primary acknowledges nothing until a standby has reconnected.
        wal_retrieve_retry_interval: 200ms
  initdb: [data-checksums, encoding: UTF8, locale: C.UTF-8]
  post_bootstrap: /usr/local/lib/cairn/postgresql/psql -X -v ON_ERROR_STOP=1 -f /etc/cairn/patroni/create-database.sql

postgresql:
  listen: {{ host.address }}:5432
  connect_address: {{ host.address }}:5432
  use_unix_socket: true
  data_dir: {{ data }}/data
  pgpass: {{ data }}/pgpass
  bin_dir: /usr/local/lib/cairn/postgresql
  bin_name:
    pg_rewind: /etc/cairn/promotion-gate/pg_rewind
    pg_basebackup: /etc/cairn/promotion-gate/pg_basebackup
  pre_promote: /usr/local/lib/cairn/cairn promotion-gate approve /etc/cairn/patroni
  basebackup: [checkpoint: fast]
  authentication:
{% for purpose, role in [["superuser", "postgres"], ["replication", "replicator"], ["rewind", "rewinder"]] %}
    {{ purpose }}:
      username: {{ role if role == "postgres" else role ~ used.suffix }}
      password: "{{ secrets[used.directory ~ role ~ '-password'] }}"
{% if cluster.tls %}
      sslmode: verify-full
      sslrootcert: /etc/cairn/patroni/ca.crt
      sslcert: /etc/cairn/patroni/host.crt
      sslkey: /etc/cairn/patroni/host.key
{% endif %}
{% endfor %}
  # No rule names an address, so a new host needs no change here.
  pg_hba:
    - local all postgres peer
    - local cairn cairn peer map=catalog
{% for generation in accepted %}
    - {{ kind }} cairn cairn{{ generation.suffix }} all scram-sha-256
    - {{ kind }} replication replicator{{ generation.suffix }} all {{ method }}
{% endfor %}
    - {{ kind }} all all all {{ method }}
  pg_ident:
    - catalog postgres cairn
  parameters:
    unix_socket_directories: {{ data }}
    # A WAL sender that is blocked on a lost standby also blocks the checkpoint that invalidates its slot.
    tcp_user_timeout: 60s
{% if cluster.backup %}
    archive_mode: "on"
    archive_timeout: 30s
    archive_command: /bin/sh /etc/cairn/backup/pgbackrest-push.sh %p
{% endif %}
{% if cluster.tls %}
    ssl: "on"
    ssl_ca_file: /etc/cairn/patroni/ca.crt
    ssl_cert_file: /etc/cairn/patroni/host.crt
    ssl_key_file: /etc/cairn/patroni/host.key
{% endif %}
