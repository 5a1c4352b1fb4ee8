//! Benchmark cases that one program measures in two ways: wall-clock time with divan, and instruction counts.
//!
//! `benches/instructions` counts with callgrind: `PROGRAM --cases` lists the names, and `PROGRAM --count NAME TIMES`
//! runs one case TIMES times inside [`measured`], the only function that callgrind instruments.

/// Number of warm-up runs, which grow buffers and maps and initialize lazy values.
const WARM_UP: u32 = 64;

/// A case: its name, and a function that makes the measured closure.
#[derive(Clone, Copy)]
pub struct Case {
    /// Name of the case, unique within the program.
    pub name: &'static str,
    /// Makes the measured closure. Each call of it does the same work.
    pub prepare: fn() -> Box<dyn FnMut()>,
}

/// Handles the command-line arguments of `benches/instructions`. Returns whether there were any.
///
/// # Panics
/// If there is no such case.
pub fn counted(cases: &[Case]) -> bool {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["--cases"] => {
            for case in cases {
                println!("{}", case.name);
            }
        }
        ["--count", name, times] => {
            let mut run = prepared(cases, name);
            for _ in 0..WARM_UP {
                run();
            }
            measured(&mut *run, times.parse().expect("TIMES must be a number"));
        }
        _ => return false,
    }
    true
}

/// The closure of the case `name`.
///
/// # Panics
/// If there is no such case.
pub fn prepared(cases: &[Case], name: &str) -> Box<dyn FnMut()> {
    let case = cases.iter().find(|case| case.name == name);
    (case.unwrap_or_else(|| panic!("there is no case {name:?}")).prepare)()
}

/// Calls `run` `times` times.
#[inline(never)]
pub fn measured(run: &mut dyn FnMut(), times: u32) {
    for _ in 0..times {
        run();
    }
}
