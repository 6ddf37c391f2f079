//! `cairn admin catalog promote`.

use std::fmt::Write as _;

use cairn_admin_api::{PromoteServer, Promotion, PromotionCandidate, endpoints};

use crate::arguments::NOT_APPLIED;
use crate::output::Output;
use crate::render::{bytes, printable, row, table_of};
use crate::{Client, ClientResult};

const REVIEW: &str = "The catalog then awaits your review. See `cairn admin catalog status`.";

pub(super) async fn run(client: &Client, output: Output, request: PromoteServer) -> ClientResult<()> {
    let promotion = client.call(endpoints::PromoteServer(request.clone())).await?;
    output.result(&promotion, || match &request.server {
        Some(server) if promotion.done => outcome(&promotion, server),
        Some(server) => servers(&promotion) + &preview(&promotion, server),
        None if promotion.primary.is_some() => servers(&promotion),
        None => servers(&promotion) + "To see what a promotion can lose, repeat the command with the server's name.\n",
    })
}

fn servers(promotion: &Promotion) -> String {
    let mut text = table_of(&promotion.servers, "No server is known.\n", ["SERVER", "STATE", "TIMELINE", "WAL END"], |server| {
        let mut state = match (&server.role, &server.silent_since) {
            (Some(role), _) => role.clone(),
            (None, Some(time)) => format!("silent since {time}"),
            (None, None) => "silent".to_owned(),
        };
        if server.excluded {
            state += ", awaits a new copy";
        }
        let timeline = server.timeline.map_or_else(|| "-".to_owned(), |timeline| timeline.to_string());
        // This is PostgreSQL's notation for a WAL position.
        let end = server.wal_end.map_or_else(|| "-".to_owned(), |end| format!("{:X}/{:X}", end >> 32, end & 0xFFFF_FFFF));
        row([&printable(&server.name), &state, &timeline, &end])
    });
    let _ = match promotion {
        Promotion { held: Some(held), holders, .. } => {
            writeln!(text, "\nThe primary {held} is held. It lacks acknowledged changes that are on {}.", holders.join(" and "))
        }
        Promotion { primary: Some(primary), .. } => writeln!(text, "\nThe primary is {primary}."),
        Promotion { waits_for, .. } if !waits_for.is_empty() => {
            let which = if waits_for.len() > 1 { "either" } else { "that server" };
            writeln!(text, "\nThe store waits for {}. If {which} returns, no write is lost.", waits_for.join(" or "))
        }
        _ => writeln!(text, "\nThe store has no usable primary."),
    };
    text
}

fn preview(promotion: &Promotion, name: &str) -> String {
    let mut text = String::new();
    if promotion.held.as_deref() == Some(name) {
        let _ = writeln!(text, "Keeping {name} as the primary gives up those changes.");
    } else if promotion.primary.is_none()
        && let Some(chosen) = promotion.servers.iter().find(|server| server.name == name)
    {
        let _ = writeln!(text, "Promoting {name} loses every acknowledged write that only the other servers have:");
        for other in promotion.servers.iter().filter(|other| other.name != name) {
            let _ = writeln!(text, "  {} {}.", other.name, comparison(other, chosen));
        }
    }
    match &promotion.obstacle {
        Some(obstacle) => text + &format!("Cairn would refuse the promotion now: {obstacle}.\n"),
        None => text + NOT_APPLIED,
    }
}

/// Says whether `other` may have writes that `chosen` lacks. WAL positions can be compared only on the same timeline.
fn comparison(other: &PromotionCandidate, chosen: &PromotionCandidate) -> String {
    let Some((other_timeline, other_end)) = other.timeline.zip(other.wal_end) else {
        return "may have any number of them, because its position is unknown".to_owned();
    };
    let Some((chosen_timeline, chosen_end)) = chosen.timeline.zip(chosen.wal_end) else {
        return format!("may have any number of them, because the position of {} is unknown", chosen.name);
    };
    if other_timeline != chosen_timeline {
        return "is on another timeline, and may have such writes".to_owned();
    }
    match u64::try_from(other_end - chosen_end) {
        Ok(more @ 1..) => format!("has {} more WAL", bytes(more)),
        _ => "has reported no more WAL".to_owned(),
    }
}

fn outcome(promotion: &Promotion, name: &str) -> String {
    if promotion.held.as_deref() == Some(name) {
        return format!(
            "{name} stays the primary. Writes resume when it has a standby.\n{REVIEW}\n\
             Give {} a new copy of the database (docs/operations/failover.md#promote-a-server).\n",
            promotion.holders.join(" and ")
        );
    }
    if !promotion.promoted {
        return format!("{name} is chosen, but is not the primary yet. Repeat this command until it is.\n");
    }
    let next =
        "Start the other servers now. With Patroni, Cairn gives each a new copy of the database. On Kubernetes, replace both.";
    format!("{name} is the primary.\n{next}\nWrites resume when {name} has a standby.\n{REVIEW}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_preview_compares_only_what_is_known() {
        let standby = |name: &str, timeline, wal_end| PromotionCandidate {
            name: name.to_owned(),
            role: Some("standby".to_owned()),
            timeline: Some(timeline),
            wal_end: Some(wal_end),
            ..PromotionCandidate::default()
        };
        let silent = PromotionCandidate { name: "a".to_owned(), silent_since: Some("noon".to_owned()), ..Default::default() };
        let promotion = Promotion {
            servers: vec![silent, standby("b", 1, 0x1_0000_0010), standby("c", 1, 0x1_0000_0020)],
            waits_for: vec!["a".to_owned()],
            ..Promotion::default()
        };
        let text = servers(&promotion) + &preview(&promotion, "b");
        for words in ["silent since noon", "1/10", "waits for a.", "a may have any number", "c has 16 ", NOT_APPLIED] {
            assert!(text.contains(words), "{words}: {text}");
        }
        assert!(preview(&promotion, "c").contains("b has reported no more WAL"));
        assert!(comparison(&standby("b", 2, 1), &standby("c", 1, 2)).contains("another timeline"));
    }
}
