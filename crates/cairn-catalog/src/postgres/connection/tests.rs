use super::*;
use crate::postgres::ConnectionString;

fn only(text: &str) -> Config {
    let settings = PostgresSettings::new(ConnectionString::new(text));
    hosts(&settings).expect("hosts").pop().expect("a host")
}

#[test]
fn tcp_timeouts_are_short_by_default_and_configurable() {
    let seconds = Duration::from_secs;
    let found = |config: &Config| {
        let timeout = config.get_tcp_user_timeout().copied();
        let idle = config.get_keepalives_idle();
        (timeout, idle, config.get_keepalives_interval(), config.get_keepalives_retries())
    };
    let usual = only("host=a user=cairn dbname=cairn");
    assert_eq!(found(&usual), (Some(seconds(10)), seconds(10), Some(seconds(5)), Some(3)));
    let configured =
        only("host=a user=cairn tcp_user_timeout=7 keepalives_idle=60 keepalives_interval=11 keepalives_retries=2 keepalives=0");
    assert_eq!(found(&configured), (Some(seconds(7)), seconds(60), Some(seconds(11)), Some(2)));
    assert!(!configured.get_keepalives());
}

#[test]
fn required_tls_never_falls_back_to_plain_text() {
    for text in ["host=a sslmode=require", "postgres://a/cairn?sslmode=require", "host=a sslmode=verify-full"] {
        let outcome = hosts(&PostgresSettings::new(ConnectionString::new(text)));
        assert!(matches!(outcome, Err(Failure::Rejected(error)) if error.to_string().contains("postgresql.ca")), "{text}");
    }
    assert_eq!(only("host=a sslmode=disable").get_ssl_mode(), SslMode::Disable);
}

#[test]
fn the_connection_string_sets_the_connect_timeout() {
    let seconds = |text| only(text).get_connect_timeout().map(Duration::as_secs);
    assert_eq!(["host=a", "host=a connect_timeout=1"].map(seconds), [Some(3), Some(1)]);
}

#[test]
fn a_mistyped_connection_string_gets_an_example_and_is_not_repeated() {
    let outcome = hosts(&PostgresSettings::new(ConnectionString::new("hots=a password=hidden")));
    let Err(Failure::Rejected(error)) = outcome else { panic!("it was not refused") };
    let message = error.to_string();
    assert!(message.contains("host=a,b,c") && !message.contains("sslmode") && !message.contains("hidden"), "{message}");
}

#[tokio::test]
async fn a_failed_connection_names_every_host_with_its_port_and_cause() {
    // Sockets that are bound but do not listen refuse connections.
    let sockets = [(); 2].map(|()| tokio::net::TcpSocket::new_v4().unwrap());
    let [first, second] = sockets.each_ref().map(|socket| {
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        socket.local_addr().unwrap().port()
    });
    let text = format!("host=127.0.0.1,127.0.0.1 port={first},{second} user=cairn password=hidden");
    let message = crate::postgres::migrate(&PostgresSettings::new(ConnectionString::new(text))).await.unwrap_err().to_string();
    for port in [first, second] {
        assert!(message.contains(&format!("127.0.0.1:{port}: error connecting to server: Connection refused")), "{message}");
    }
    assert!(message.contains("cannot reach a PostgreSQL primary") && !message.contains("hidden"), "{message}");
}

#[test]
fn an_address_never_shows_part_of_a_password() {
    assert_eq!(address(&only("postgres://cairn:hidden@[::1]:5433/cairn")), "[::1]:5433");
    for text in ["postgres://cairn:very@hidden@db/cairn", "postgres://cairn:very@hidden/too@db/cairn"] {
        assert!(!address(&only(text)).contains("hidden"), "{text}");
    }
}
