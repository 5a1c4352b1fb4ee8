//! Valid requests in any order, against the state and against the sequential model of its tests.

#[allow(dead_code, unreachable_pub, reason = "part of other crates' tests")]
#[path = "../../crates/tree/tests/tree/support/agreement.rs"]
mod agreement;
#[allow(dead_code, reason = "part of other crates' tests")]
#[path = "../../crates/tree/tests/tree/support/commands.rs"]
mod commands;
#[allow(dead_code, unreachable_pub, reason = "part of other crates' tests")]
#[path = "../../crates/tree/tests/tree/support/model.rs"]
mod model;

use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

/// Longer histories say little more.
const MAX_STEPS: usize = 100;

/// Every four bytes stand for one step: they are the seed it is drawn from as the property tests draw it. So to change,
/// insert, drop or repeat bytes is to do that with steps.
pub fn tree_model(data: &[u8]) {
    let strategy = commands::step();
    let step = |seed: &[u8]| {
        let mut random = [1; 16];
        random[..4].copy_from_slice(seed);
        let random = TestRng::from_seed(RngAlgorithm::XorShift, &random);
        let mut runner = TestRunner::new_with_rng(Config::default(), random);
        strategy.new_tree(&mut runner).expect("no step is rejected").current()
    };
    let steps: Vec<_> = data.chunks_exact(4).take(MAX_STEPS).map(step).collect();
    agreement::compare(&steps);
}
