//! Disables each rule once. If no seed failed, the simulation would prove nothing about that rule. L2, L5, L6, L7 and L9 have
//! their own scenarios in `drills`.

use cairn_mutation::{Rule, disable_rule};

use crate::world::World;

/// The first seed that fails without the rule, and how.
fn failing(rule: Rule, seeds: std::ops::Range<u64>) -> Option<String> {
    for seed in seeds {
        disable_rule(Some(rule));
        let result = std::panic::catch_unwind(|| World::run(seed, 6));
        disable_rule(None);
        match result {
            Ok(Ok(())) => {}
            Ok(Err(reason)) => return Some(format!("seed {seed}: {reason}")),
            Err(_) => return Some(format!("seed {seed}: a panic")),
        }
    }
    None
}

fn is_noticed(rule: Rule) {
    let noticed = failing(rule, 0..600);
    assert!(noticed.is_some(), "no seed notices that {rule:?} is missing");
    println!("without {rule:?}: {}", noticed.unwrap_or_default().chars().take(200).collect::<String>());
}

macro_rules! mutations {
    ($($name:ident: $rule:ident,)*) => {$(
        #[test]
        fn $name() {
            is_noticed(Rule::$rule);
        }
    )*};
}

mutations! {
    without_l1_a_seed_fails: L1,
    without_l3_a_seed_fails: L3,
    without_l4_a_seed_fails: L4,
    without_l8_a_seed_fails: L8,
    without_a_sync_a_seed_fails: Sync,
    without_a_sync_of_names_a_seed_fails: SyncNames,
}
