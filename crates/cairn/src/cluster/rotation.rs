//! The steps that replace the CA and the passwords with those of the next generation (ADR 75).

use std::ops::RangeInclusive;
use std::path::Path;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::layout::ClusterFile;

/// A step of a rotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Step {
    /// Generate new secrets, and accept them beside the old ones
    Trust,
    /// Use the new secrets
    Switch,
    /// Reject the old secrets
    Retire,
    /// Write the previous step's files again, for a host that has missed it
    Back,
}

/// The number of steps since the installation, whose secrets are generation 1. A rotation has three steps.
///
/// | Position | Step | Generation in use | Accepted generations |
/// |---|---|---|---|
/// | 0 | None | 1 | 1 |
/// | 1 | Trust | 1 | 1 and 2 |
/// | 2 | Switch | 2 | 1 and 2 |
/// | 3 | Retire | 2 | 2 |
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rotation(pub u16);

impl Rotation {
    /// The latest step, or `None` if no rotation has ever begun.
    pub fn step(self) -> Option<Step> {
        match self.0 % 3 {
            1 => Some(Step::Trust),
            2 => Some(Step::Switch),
            _ if self.0 > 0 => Some(Step::Retire),
            _ => None,
        }
    }

    /// The position after `--rotate`.
    pub fn at(self, step: Step) -> Result<Self, String> {
        use Step::{Back, Retire, Switch, Trust};
        match (self.step(), step) {
            (Some(Trust), Trust) | (Some(Switch), Switch) | (Some(Retire), Retire) => Ok(self),
            (None | Some(Retire), Trust) | (Some(Trust), Switch) | (Some(Switch), Retire) => Ok(Self(self.0.saturating_add(1))),
            (_, Back) if self.0 == 1 => Err("this is the first step, and a rotation cannot be undone. Finish it".to_owned()),
            (Some(_), Back) => Ok(Self(self.0 - 1)),
            (None, _) => Err("no rotation has begun. Its first step is --rotate trust".to_owned()),
            (Some(Trust), Retire) => Err("the hosts still use the old secrets. The next step is --rotate switch".to_owned()),
            (Some(_), _) => Err("the rotation is past this step. If a host has missed it, use --rotate back".to_owned()),
        }
    }

    /// The generation that the hosts present.
    pub fn used(self) -> u16 {
        // The switch comes one step before a rotation ends.
        let switches = self.0.saturating_add(1) / 3;
        switches + 1
    }

    /// The generations that the hosts accept: two during a rotation, and otherwise one.
    pub fn accepted(self) -> RangeInclusive<u16> {
        let finished_rotations = self.0 / 3;
        let begun_rotations = self.0.div_ceil(3);
        let oldest = finished_rotations + 1;
        let newest = begun_rotations + 1;
        oldest..=newest
    }
}

impl std::fmt::Display for Rotation {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.step().and_then(|step| step.to_possible_value()) {
            Some(step) => write!(formatter, "the step `{}` of rotation {}", step.get_name(), self.0.div_ceil(3)),
            None => formatter.write_str("the original secrets"),
        }
    }
}

/// The name of a generation's file in the directory `secrets`.
pub fn secret_name(generation: u16, name: &str) -> String {
    if generation == 1 { name.to_owned() } else { format!("generation-{generation}/{name}") }
}

/// A generation, as the templates see it.
#[derive(Serialize)]
pub struct Generation {
    /// What follows the name of a PostgreSQL role.
    suffix: String,
    /// What precedes the name of a secret.
    directory: String,
}

impl Generation {
    pub fn of(number: u16) -> Self {
        Self { suffix: if number == 1 { String::new() } else { format!("_{number}") }, directory: secret_name(number, "") }
    }
}

/// Fails if an additional database inherits the first database's password or CA. A rotation replaces those on the gateways, but
/// the additional database's servers take no part in it.
pub fn check_additional_databases(layout: &ClusterFile) -> Result<(), String> {
    let settings = crate::config::read::settings(&layout.gateway_settings, Path::new("/etc/cairn")).unwrap_or_default();
    if settings.databases.iter().any(|database| database.password_file.is_none() || (layout.tls && database.ca.is_none())) {
        return Err("a rotation would lock the gateways out of an additional database. Give each its own password_file and ca \
                    in gateway_settings"
            .to_owned());
    }
    Ok(())
}
