//! `ostler bench fill`: creates a large tree with the proportions of one that ClickHouse has grown, and leaves it for other measurements.
//!
//! The proportions are those of ClickHouse's issue 106270: names of 24 bytes and values of 47 on average, 43 % of the values empty,
//! and a tenth of the znodes below one parent.

use std::io::{self, Write};
use std::time::Instant;

use clap::Args;
use ostler_types::{ErrorCode, Xid};
use ostler_wire::multi::WriteOp;
use ostler_wire::{AclEntry, Create, CreateForm, Request};
use serde::Serialize;

use super::args::TargetArgs;
use super::bulk::{self, Job};
use super::process::usage_of;
use super::report::Report;
use super::{BenchError, Outcome, Result, paths, report, znodes};

/// Creates in one request.
const PER_MULTI: u64 = 20;
/// Every tenth znode is a child of the largest parent.
const LARGEST_EVERY: u64 = 10;
/// The other parents get up to this many children. They are filled in groups, as tables grow at the same time.
const SIBLINGS: u64 = 1_000;
const GROUP: u64 = 64;
const EMPTY_PERCENT: u8 = 43;
const VALUE_BYTES: std::ops::RangeInclusive<usize> = 20..=145;

/// Create a large tree shaped like ClickHouse's, and leave it in place
#[derive(Args, Clone, Debug)]
pub struct FillArgs {
    #[command(flatten)]
    pub target: TargetArgs,
    /// Number of znodes, without their parents
    #[arg(long, value_name = "N", default_value_t = 1_000_000,
          value_parser = clap::value_parser!(u32).range(1..=1_000_000_000))]
    pub znodes: u32,
}

#[derive(Clone, Debug, Serialize)]
struct FillMeasurement {
    server: String,
    /// Including the parents.
    znodes: u64,
    /// Bytes of all names and values.
    content_bytes: u64,
    largest_parent: String,
    seconds: f64,
    /// Growth of the resident memory per server process, which includes its buffers. Only for local servers.
    bytes_per_znode_beyond: Option<f64>,
}

/// The number of the znode's parent, unless that is the largest.
fn parent_of(number: u64) -> Option<u32> {
    let among = number - number / LARGEST_EVERY;
    let parent = among / (GROUP * SIBLINGS) * GROUP + among % GROUP;
    (!number.is_multiple_of(LARGEST_EVERY)).then_some(parent as u32)
}

/// The name and value of a znode: an entry of a replication log, a part, or the id of a block.
fn znode(number: u64) -> (String, Vec<u8>) {
    let mut random = fastrand::Rng::with_seed(number);
    let name = match random.u8(..100) {
        ..30 => format!("log-{number:010}"),
        30..75 => format!("{:06}_{number:010}_{:04}_0", 202_601 + number % 12, random.u16(..10_000)),
        _ => format!("all_{:020}_{number:011}", random.u64(..)),
    };
    let mut value = vec![0; if random.u8(..100) < EMPTY_PERCENT { 0 } else { random.usize(VALUE_BYTES) }];
    random.fill(&mut value);
    // Hexadecimal digits compress to half their size.
    value.iter_mut().for_each(|byte| *byte = b"0123456789abcdef"[usize::from(*byte & 15)]);
    (name, value)
}

/// Measures and prints the result.
pub(super) fn run(args: &FillArgs) -> Result<Outcome> {
    let (TargetArgs { server, root, .. }, target) = (&args.target, &args.target.target());
    let (count, pids) = (u64::from(args.znodes), args.target.pids());
    znodes::remove(target, root)?;
    let (before, began) = (usage_of(&pids)?, Instant::now());
    znodes::with_client(target, async |client| znodes::make_root(client, root).await)?;
    let last_parent = (count.saturating_sub(2 * GROUP)..count).filter_map(parent_of).max();
    let (parents, largest_parent) =
        (last_parent.map_or(0, |last| u64::from(last) + 1), paths::listed(root, 0));
    let job = |what| Job { target, what, tolerated: ErrorCode::NodeExists };
    bulk::create(job("parents created"), 1, b"", |_| largest_parent.clone())?;
    bulk::create(job("parents created"), parents, b"", |number| paths::parent(root, number as u32))?;

    let mut content_bytes = parents * (1 + paths::ZNODE_DIGITS as u64);
    let acl = ostler_types::open_acl();
    let acl: Vec<AclEntry<'_>> = acl.iter().map(AclEntry::from).collect();
    bulk::run(job(&format!("multis of {PER_MULTI} creates")), count.div_ceil(PER_MULTI), |multi, out| {
        let numbers = multi * PER_MULTI..count.min((multi + 1) * PER_MULTI);
        let all: Vec<_> = numbers.map(|number| (parent_of(number), znode(number))).collect();
        let creates = all.iter().map(|(parent, (name, value))| {
            content_bytes += (name.len() + value.len()) as u64;
            let parent = parent.map_or_else(|| largest_parent.clone(), |parent| paths::parent(root, parent));
            let (form, path) = (CreateForm::Create, format!("{parent}/{name}").into());
            WriteOp::Create(Create { form, path, data: Some(value), acl: Some(acl.clone()), flags: 0 })
        });
        Request::Multi(creates.collect()).encode(Xid(1), out);
    })?;
    let seconds = began.elapsed().as_secs_f64();
    znodes::catch_up(target, root)?;
    // A multi that fails reports no error in its header. Each has a child of the largest parent.
    znodes::with_client(target, async |client| {
        let found = client.get_data(&largest_parent, false).await?.1.num_children;
        match count.div_ceil(LARGEST_EVERY) {
            expected if expected == found as u64 => Ok(()),
            expected => Err(BenchError::Incomplete { found, expected }),
        }
    })?;

    let znodes = count + parents;
    let bytes_per_znode_beyond = before.zip(usage_of(&pids)?).map(|(before, after)| {
        let grown = after.resident_kib.saturating_sub(before.resident_kib) * 1_024 / pids.len() as u64;
        grown.saturating_sub(content_bytes) as f64 / znodes as f64
    });
    let server = server.clone();
    let measurement =
        FillMeasurement { server, znodes, content_bytes, largest_parent, seconds, bytes_per_znode_beyond };
    report::print(&measurement, args.target.json)?;
    Ok(Outcome::default())
}

impl Report for FillMeasurement {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        let FillMeasurement { server, znodes, seconds, largest_parent, .. } = self;
        let each = self.content_bytes as f64 / *znodes as f64;
        writeln!(
            out,
            "{server}: created {znodes} znodes in {seconds:.1} s; the largest parent is {largest_parent}"
        )?;
        write!(out, "  name and value take {each:.0} bytes on average")?;
        match self.bytes_per_znode_beyond {
            Some(beyond) => writeln!(out, ", and the server's memory has grown by {beyond:.0} more"),
            None => writeln!(out),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn the_tree_has_the_published_proportions() {
        const COUNT: usize = 100_000;
        let all: Vec<_> = (0..COUNT as u64).map(znode).collect();
        let mean =
            |of: fn(&(String, Vec<u8>)) -> usize| (all.iter().map(of).sum::<usize>() + COUNT / 2) / COUNT;
        let means =
            [mean(|it| it.0.len()), mean(|it| it.1.len()), mean(|it| 100 * usize::from(it.1.is_empty()))];
        assert_eq!(means, [24, 47, 43]);
        let mut children = BTreeMap::<_, u64>::new();
        (0..COUNT as u64).for_each(|number| *children.entry(parent_of(number)).or_default() += 1);
        assert_eq!(children.remove(&None), Some(10_000));
        assert_eq!((children.len(), children.values().max()), (128, Some(&SIBLINGS)));
    }
}
