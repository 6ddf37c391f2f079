//! Fuzz entry points. They panic when a property that callers rely on does not hold.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::sync::LazyLock;

use cairn_admin_api::tokens::{self, TOKEN_LENGTH_MAX, Token};
use cairn_admin_api::{Endpoint, EndpointVisitor, Inputs, KeyFilter, LIST_LIMIT_MAX, Message, encode, endpoints};
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue};
use serde_json::{Map, Value};

use crate::handlers::losses::{parse_position, position};
use crate::network::authenticate::{Presented, presented};
use crate::request::{normalize_path, parse_query};
use crate::tokens::Tokens;

/// A path, a query and a body, one per line. Each is either rejected or survives a round trip.
pub fn request(data: &[u8]) {
    let mut lines = data.splitn(3, |byte| *byte == b'\n').map(|line| std::str::from_utf8(line).unwrap_or_default());
    let path = lines.next().unwrap_or("");
    let query = lines.next().unwrap_or("");
    let body = lines.next().unwrap_or("");
    if let Ok(normalized) = normalize_path(path) {
        let segments = |path: &str| path.matches('/').count().max(1);
        assert_eq!(segments(&normalized), segments(path), "normalizing a path changed its segments");
        assert!(normalized == "/" || normalize_path(&normalized).as_ref() == Ok(&normalized), "normalizing is not idempotent");
    }
    if let Ok(query) = parse_query(query) {
        let encoded =
            query.iter().map(|(name, value)| format!("{}={}", encode(name), encode(value.as_str().unwrap_or_default())));
        assert_eq!(parse_query(&encoded.collect::<Vec<_>>().join("&")).as_ref(), Ok(&query), "a query changed in a round trip");
        ROUND_TRIPS.queries.values().for_each(|round_trip| round_trip(&query));
        if let Ok(KeyFilter { limit, .. }) = serde_json::from_value(query.into()) {
            assert!((1..=LIST_LIMIT_MAX).contains(&limit.0));
        }
    }
    ROUND_TRIPS.bodies.values().for_each(|round_trip| round_trip(body));
}

/// A round trip for each type of query and of body that an endpoint takes.
#[derive(Default)]
struct RoundTrips {
    queries: BTreeMap<TypeId, fn(&Query)>,
    bodies: BTreeMap<TypeId, fn(&str)>,
}

type Query = Map<String, Value>;

static ROUND_TRIPS: LazyLock<RoundTrips> = LazyLock::new(|| {
    let mut round_trips = RoundTrips::default();
    endpoints::visit(&mut round_trips);
    round_trips
});

impl EndpointVisitor for RoundTrips {
    fn visit<E: Endpoint>(&mut self) {
        self.queries.insert(TypeId::of::<E::Query>(), query_round_trip::<E>);
        self.bodies.insert(TypeId::of::<E::Body>(), body_round_trip::<E::Body>);
    }
}

/// The server gets the same query from a client that sends it again.
fn query_round_trip<E: Endpoint>(query: &Query) {
    let read = |query: &Query| <E::Query as serde::Deserialize>::deserialize(query).ok();
    let Some(parsed) = read(query) else { return };
    // The client refuses a URL that is too long.
    let Ok(sent) = Inputs::new(&E::OPERATION, &[&String::new(); 2], &parsed, &()).request(&E::OPERATION) else { return };
    let again = parse_query(sent.uri().query().unwrap_or_default()).ok().and_then(|query| read(&query));
    assert!(again == Some(parsed), "a query changed in a round trip");
}

fn body_round_trip<T: Message>(body: &str) {
    let Ok(parsed) = serde_json::from_str::<T>(body) else { return };
    let again = serde_json::to_vec(&parsed).and_then(|encoded| serde_json::from_slice::<T>(&encoded));
    assert!(again.is_ok_and(|again| again == parsed), "a request body changed in a round trip");
}

/// A token file. Each token is long enough and is found under its name, and the file survives a round trip.
pub fn tokens(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let (Ok(read), Ok(known)) = (tokens::parse(text), Tokens::parse(text)) else {
        assert!(tokens::parse(text).is_err() && Tokens::parse(text).is_err());
        return;
    };
    let mut again = String::new();
    for token in &read {
        assert!(token.secret.len() >= 43 && !token.secret.contains(char::is_whitespace), "not a token");
        let name = known.find(token.secret.as_bytes()).unwrap_or_else(|| panic!("a listed token is not accepted"));
        assert!(token.name.as_deref().is_none_or(|own| own == name), "another token's name");
        again.extend([token.name.as_deref().unwrap_or_default(), " ", token.secret.as_str(), "\n"]);
    }
    let again = tokens::parse(&again).unwrap_or_else(|message| panic!("{message}"));
    let same = |(one, other): (&Token, &Token)| one.name == other.name && one.secret == other.secret;
    assert!(again.len() == read.len() && again.iter().zip(&read).all(same), "tokens changed in a round trip");
}

/// One or two `Authorization` headers, one per line. A token is extracted only from a single header, and unchanged.
pub fn bearer_token(data: &[u8]) {
    let mut headers = HeaderMap::new();
    for line in data.split(|byte| *byte == b'\n').take(2) {
        let Ok(value) = HeaderValue::from_bytes(line) else { return };
        headers.append(AUTHORIZATION, value);
    }
    if let Presented::Token(token) = presented(&headers) {
        assert!(headers.get_all(AUTHORIZATION).iter().count() == 1, "one of two credentials was ignored");
        assert!(
            (1..=TOKEN_LENGTH_MAX).contains(&token.len()) && data.ends_with(token.trim_ascii_end())
                || data.trim_ascii_end().ends_with(token)
        );
    }
}

/// The filter or the cursor of a trace, or a position in the list of losses. Each survives a round trip.
pub fn selection(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    crate::trace::fuzz(text);
    let normalized = |text: &str| parse_position(text).map(|(number, cursor)| position(number, &cursor));
    if let Some(text) = normalized(text) {
        assert_eq!(normalized(&text), Some(text));
    }
}
