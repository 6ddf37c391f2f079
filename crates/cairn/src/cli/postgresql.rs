//! The options of a clustered store's catalog database.

use std::path::PathBuf;
use std::time::Duration;

use cairn_config::value::{boolean, choice, count_in, duration_in};
use clap::{ArgAction, Args, ValueEnum};

/// The catalog database of a clustered store.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Clustered mode: the catalog on PostgreSQL")]
pub struct PostgresqlOptions {
    /// libpq connection string with all hosts: host=a,b,c user=cairn
    ///
    /// Unlike libpq, Cairn reads tcp_user_timeout in seconds.
    #[arg(id = "postgresql.connection", long = "postgresql", env = "CAIRN_POSTGRESQL", value_name = "CONNECTION")]
    #[arg(hide_env_values = true)]
    pub connection: Option<String>,
    /// File with the password, readable only by its owner
    #[arg(id = "postgresql.password_file", long = "postgresql-password-file", env = "CAIRN_POSTGRESQL_PASSWORD_FILE")]
    #[arg(value_name = "FILE", hide_short_help = true)]
    pub password_file: Option<PathBuf>,
    /// CA certificate (PEM) used to verify the servers. Requires TLS
    ///
    /// Without it the gateway uses TLS if the server offers it, but does not verify the server, and rejects sslmode=require.
    #[arg(id = "postgresql.ca", long = "postgresql-ca", env = "CAIRN_POSTGRESQL_CA", value_name = "FILE")]
    #[arg(hide_short_help = true)]
    pub ca: Option<PathBuf>,
    /// Schema for the catalog's tables. Nothing else may use it
    #[arg(id = "postgresql.schema", long = "postgresql-schema", env = "CAIRN_POSTGRESQL_SCHEMA", value_name = "NAME")]
    #[arg(default_value = "cairn", hide_short_help = true)]
    pub schema: String,
    /// Size of this gateway's connection pool; 4 to 1000
    #[arg(id = "postgresql.connections", long = "postgresql-connections", env = "CAIRN_POSTGRESQL_CONNECTIONS")]
    #[arg(value_name = "COUNT", default_value_t = 32, value_parser = count_in(4..=1000_usize), hide_short_help = true)]
    pub connections: usize,
    /// How long requests wait for a primary during a failover before they fail; 10s to 10m
    ///
    /// /readyz reports ready for as long. Set it above your failover time, and the timeouts of proxies and clients above it.
    /// Admin API requests wait for at most 1m.
    // The upper limit stays well below the 30 minutes for which a gateway can still settle a commit with an unknown outcome (P2).
    #[arg(id = "postgresql.primary_wait", long = "postgresql-primary-wait", env = "CAIRN_POSTGRESQL_PRIMARY_WAIT")]
    #[arg(value_name = "DURATION", default_value = "45s", hide_short_help = true)]
    #[arg(value_parser = duration_in(Duration::from_secs(10)..=Duration::from_mins(10)))]
    pub primary_wait: Duration,
    /// Whether a commit must reach a synchronous standby: required, or waived
    ///
    /// Waive it only for tests, or at your own risk for a service that replicates its disks. The server may then run without
    /// fsync, and losing it loses the store.
    #[arg(id = "postgresql.replication", long = "postgresql-replication", env = "CAIRN_POSTGRESQL_REPLICATION")]
    #[arg(value_name = "MODE", default_value = "required", value_parser = choice::<PostgresqlReplication>())]
    #[arg(hide_possible_values = true, hide_short_help = true)]
    pub replication: PostgresqlReplication,
    /// Who keeps an election from losing writes: gated, or external
    ///
    /// With gated, the gateway needs patroni.etcd or cloudnativepg.cluster, and serves only a primary that the promotion gate has
    /// approved. With external, you declare that someone else is responsible for that, such as a managed service. Waived
    /// replication implies external.
    #[arg(id = "postgresql.failover", long = "postgresql-failover", env = "CAIRN_POSTGRESQL_FAILOVER")]
    #[arg(value_name = "MODE", default_value = "gated", value_parser = choice::<PostgresqlFailover>())]
    #[arg(hide_possible_values = true, hide_short_help = true)]
    pub failover: PostgresqlFailover,
    /// Declare that a primary stops by itself when its HA manager dies, as with Patroni's watchdog
    ///
    /// Use it under external failover, when the gateway cannot query Patroni's etcd. Without either, orphaned chunks are not
    /// collected and compaction is off.
    #[arg(id = "postgresql.watchdog", long = "postgresql-watchdog", env = "CAIRN_POSTGRESQL_WATCHDOG", value_name = "BOOL")]
    #[arg(default_value_t = false, action = ArgAction::Set, value_parser = boolean, hide_short_help = true)]
    pub watchdog: bool,
    /// Whether new buckets are placed in this database when the catalog has additional databases
    #[arg(id = "postgresql.new_buckets", long = "postgresql-new-buckets", env = "CAIRN_POSTGRESQL_NEW_BUCKETS")]
    #[arg(value_name = "BOOL", default_value_t = true, action = ArgAction::Set, value_parser = boolean, hide_short_help = true)]
    pub new_buckets: bool,
    /// etcd members that hold Patroni's leader lock, nearest first
    ///
    /// For example http://10.0.1.1:2379.
    #[arg(id = "patroni.etcd", long = "patroni-etcd", env = "CAIRN_PATRONI_ETCD", value_name = "URL", value_delimiter = ',')]
    #[arg(hide_short_help = true)]
    pub patroni_etcd: Vec<String>,
    /// CA certificate (PEM) used to verify the etcd members
    #[arg(id = "patroni.etcd_ca", long = "patroni-etcd-ca", env = "CAIRN_PATRONI_ETCD_CA", value_name = "FILE")]
    #[arg(hide_short_help = true)]
    pub patroni_etcd_ca: Option<PathBuf>,
    /// Client certificate (PEM) for etcd
    #[arg(id = "patroni.etcd_cert", long = "patroni-etcd-cert", env = "CAIRN_PATRONI_ETCD_CERT", value_name = "FILE")]
    #[arg(hide_short_help = true)]
    pub patroni_etcd_cert: Option<PathBuf>,
    /// Private key (PEM) of the client certificate for etcd
    #[arg(id = "patroni.etcd_key", long = "patroni-etcd-key", env = "CAIRN_PATRONI_ETCD_KEY", value_name = "FILE")]
    #[arg(hide_short_help = true)]
    pub patroni_etcd_key: Option<PathBuf>,
    /// User name for etcd
    #[arg(id = "patroni.etcd_user", long = "patroni-etcd-user", env = "CAIRN_PATRONI_ETCD_USER", value_name = "NAME")]
    #[arg(hide_short_help = true)]
    pub patroni_etcd_user: Option<String>,
    /// File with the etcd user's password, readable only by its owner
    #[arg(id = "patroni.etcd_password_file", long = "patroni-etcd-password-file", env = "CAIRN_PATRONI_ETCD_PASSWORD_FILE")]
    #[arg(value_name = "FILE", hide_short_help = true)]
    pub patroni_etcd_password_file: Option<PathBuf>,
    /// Start a failover when gateways in two zones have lost the primary, without waiting for its lock to expire
    ///
    /// Needs --own-zone and write access to Patroni's keys in etcd. No other application may use the PostgreSQL cluster.
    #[arg(id = "patroni.early_failover", long = "patroni-early-failover", env = "CAIRN_PATRONI_EARLY_FAILOVER")]
    #[arg(value_name = "BOOL", default_value_t = false, action = ArgAction::Set, value_parser = boolean, hide_short_help = true)]
    pub patroni_early_failover: bool,
    /// Patroni's scope (its cluster name)
    #[arg(id = "patroni.scope", long = "patroni-scope", env = "CAIRN_PATRONI_SCOPE", value_name = "NAME")]
    #[arg(default_value = "cairn", hide_short_help = true)]
    pub patroni_scope: String,
    /// Patroni's namespace in etcd, as in its own configuration; / for none
    #[arg(id = "patroni.namespace", long = "patroni-namespace", env = "CAIRN_PATRONI_NAMESPACE", value_name = "NAME")]
    #[arg(default_value = "service", hide_short_help = true)]
    pub patroni_namespace: String,
}

/// Whether a commit must reach a synchronous standby (P3).
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum PostgresqlReplication {
    Required,
    Waived,
}

/// Who keeps an election from losing writes (P14).
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum PostgresqlFailover {
    Gated,
    External,
}
