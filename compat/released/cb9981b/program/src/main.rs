//! Uses the public API that 0.2.0 added to `ostler-client`, `ostler-connection` and `ostler-recipes`, against servers of the binary
//! under test. Exits with 0 if every example passes.
//!
//! PROGRAM OSTLER_BINARY PORT SCRATCH_DIR [PART_OF_A_NAME]
//!
//! Uses PORT on 127.0.0.1.

mod examples;
mod ostler_doctest;
mod signatures;

use std::panic::{AssertUnwindSafe, catch_unwind};

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [program, port, scratch, filter @ ..] = &args[..] else {
        eprintln!("usage: PROGRAM OSTLER_BINARY PORT SCRATCH_DIR [PART_OF_A_NAME]");
        std::process::exit(2);
    };
    let setup = ostler_doctest::Setup {
        program: program.into(),
        port: port.parse().expect("PORT is a number"),
        scratch: scratch.into(),
    };
    let _ = ostler_doctest::SETUP.set(setup);
    let (mut run, mut failed) = (0, Vec::new());
    for (name, example) in examples::ALL {
        if filter.iter().all(|part| name.contains(part.as_str())) {
            run += 1;
            if catch_unwind(AssertUnwindSafe(example)).is_err() {
                eprintln!("FAILED: {name}");
                failed.push(*name);
            }
        }
    }
    println!("{} of {run} examples work", run - failed.len());
    for name in &failed {
        println!("FAILED: {name}");
    }
    std::process::exit(i32::from(!failed.is_empty() || run == 0));
}
