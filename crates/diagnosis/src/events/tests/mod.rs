mod losses;
mod servers;

use serde_json::Value;

use super::*;

/// A seeded generator (xorshift64*).
struct Random(u64);

impl Random {
    fn new(seed: u64) -> Random {
        Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    fn below(&mut self, limit: usize) -> usize {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        (self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 33) as usize % limit
    }
}

/// Sends an update through its encoding.
fn encoded(update: &Update) -> Update {
    serde_json::from_str(&serde_json::to_string(update).unwrap()).unwrap()
}

/// Replaces some numbers with extreme ones, and empties some lists.
fn corrupt(value: &mut Value, random: &mut Random) {
    const EXTREMES: [i64; 6] = [0, 1, -1, i64::MAX, i64::MIN, u32::MAX as i64];
    let is_hit = random.below(40) == 0;
    match value {
        Value::Number(_) if is_hit => *value = EXTREMES[random.below(EXTREMES.len())].into(),
        Value::Array(items) if is_hit => items.clear(),
        Value::Array(items) => items.iter_mut().for_each(|item| corrupt(item, random)),
        Value::Object(fields) => fields.values_mut().for_each(|field| corrupt(field, random)),
        _ => {}
    }
}

#[test]
fn corrupt_updates_cause_no_panic() {
    let mut whole = servers::outage().since(0);
    whole.losses = losses::two_incidents().since(0).losses;
    let mut merged = 0;
    for seed in 0..400 {
        let (mut json, mut journal) = (serde_json::to_value(&whole).unwrap(), Journal::default());
        corrupt(&mut json, &mut Random::new(seed));
        let Ok(update) = serde_json::from_value(json) else { continue };
        journal.merge(update);
        losses::exercise(&mut journal);
        merged += usize::from(!timeline(&journal, 1 << 41).is_empty());
    }
    assert!(merged > 50, "{merged}");
}

#[test]
fn facts_of_later_releases_are_ignored() {
    let update = r#"{"later": 1, "observations": [{"server": 1, "run_ms": 5, "number": 1, "revision": 0, "at_ms": 5,
        "until_ms": 5, "is_open": false, "fact": {"type": "later", "detail": 7}}]}"#;
    let mut journal = Journal::default();
    journal.merge(serde_json::from_str(update).unwrap());
    assert_eq!(journal.changes(), 0);
}
