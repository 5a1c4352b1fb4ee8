//! Simulated life cycles of an ensemble and its copies (decision 28), in virtual time. The cores, the address books and the records in
//! `dataDir` are the product's. The transport and the log are models.
//!
//! `LIFE_CYCLE_SEEDS=FIRST..END` selects other seeds. A failure prints the steps that led to it.

mod checks;
mod host;
mod network;
mod operator;
mod world;

use std::ops::Range;

use operator::Operator;

/// The violated property and the steps before it.
type Outcome = Result<(), String>;

fn seeds() -> Range<u64> {
    let Ok(text) = std::env::var("LIFE_CYCLE_SEEDS") else { return 0..20 };
    let (first, end) = text.split_once("..").expect("LIFE_CYCLE_SEEDS is FIRST..END");
    first.parse().unwrap()..end.parse().unwrap()
}

#[test]
fn copies_leave_their_original_alone_and_those_of_a_majority_serve() {
    let failed = seeds().filter_map(|seed| Some((seed, Operator::new(seed, true).run().err()?)));
    let failed = failed.inspect(|(seed, failure)| eprintln!("seed {seed}: {failure}\n"));
    assert_eq!(Vec::from_iter(failed.map(|(seed, _)| seed)), [0; 0]);
}

#[test]
fn without_stored_addresses_a_copy_serves_the_addresses_of_its_original() {
    let mut failures = (0..10).filter_map(|seed| Operator::new(seed, false).run().err());
    assert!(failures.any(|failure| failure.contains("serves the address")));
}
