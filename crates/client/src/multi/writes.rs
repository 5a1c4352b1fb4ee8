//! Sends the writes of a multi.

use std::borrow::Cow;

use ostler_types::{CreateMode, ErrorCode, Stat, open_acl};
use ostler_wire::keeper::{AnyWrite, Feature, Write, Writes};
use ostler_wire::multi::{OpResult, WriteOp};
use ostler_wire::{Create, CreateForm, OpCode};

use super::{WriteResult, mismatched_result, results};
use crate::client::{Client, Encoded, Pending};
use crate::error::{Error, Invalid, RequestName};
use crate::machine::Effect;
use crate::operations::{CreateOptions, Version, entries};
use crate::pipeline;

/// A write as requested by the application. Paths are server paths.
#[derive(Clone, Debug)]
pub(super) enum Step<'a> {
    Create { path: String, data: Cow<'a, [u8]>, options: CreateOptions },
    SetData { path: String, data: Cow<'a, [u8]>, version: Version },
    Delete { path: String, version: Version },
    DeleteSubtree { path: String, limit: u32 },
    Check { path: String, version: Version },
    CheckAbsent { path: String },
    // The fields that are not compared are those of `ANY_STAT`.
    CheckUnchanged { path: String, stat: Stat },
}

impl Step<'_> {
    /// The feature that a server must have for it.
    fn needs(&self) -> Option<Feature> {
        match self {
            Step::DeleteSubtree { .. } => Some(Feature::RemoveRecursive),
            Step::CheckAbsent { .. } => Some(Feature::CheckNotExists),
            Step::CheckUnchanged { .. } => Some(Feature::CheckStat),
            Step::Create { .. } | Step::SetData { .. } | Step::Delete { .. } | Step::Check { .. } => None,
        }
    }

    /// This step with its own copy of the data.
    fn into_owned(self) -> Step<'static> {
        let owned = |data: Cow<'_, [u8]>| Cow::Owned(data.into_owned());
        match self {
            Step::Create { path, data, options } => Step::Create { path, data: owned(data), options },
            Step::SetData { path, data, version } => Step::SetData { path, data: owned(data), version },
            Step::Delete { path, version } => Step::Delete { path, version },
            Step::DeleteSubtree { path, limit } => Step::DeleteSubtree { path, limit },
            Step::Check { path, version } => Step::Check { path, version },
            Step::CheckAbsent { path } => Step::CheckAbsent { path },
            Step::CheckUnchanged { path, stat } => Step::CheckUnchanged { path, stat },
        }
    }

    /// Converts the step to an operation for a server that supports all features.
    fn write<'s>(&'s self, client: &'s Client) -> Result<AnyWrite<'s>, Invalid> {
        Ok(match self {
            Step::Create { path, data, options } => AnyWrite::ZooKeeper(WriteOp::Create(Create {
                form: options.form()?,
                path: path.into(),
                data: Some(data),
                acl: entries(options.acl.as_deref().unwrap_or(&client.default_acl)),
                flags: options.mode as i32,
            })),
            Step::SetData { path, data, version } => AnyWrite::ZooKeeper(WriteOp::SetData {
                path: path.into(),
                data: Some(data),
                version: version.to_wire(),
            }),
            Step::Delete { path, version } => {
                AnyWrite::ZooKeeper(WriteOp::Delete { path: path.into(), version: version.to_wire() })
            }
            Step::DeleteSubtree { path, limit } => {
                AnyWrite::Keeper(Write::RemoveRecursive { path: path.into(), limit: *limit })
            }
            Step::Check { path, version } => check(path, version.to_wire()),
            Step::CheckAbsent { path } => {
                AnyWrite::Keeper(Write::CheckNotExists { path: path.into(), version: -1 })
            }
            Step::CheckUnchanged { path, stat } => {
                AnyWrite::Keeper(Write::CheckStat { path: path.into(), version: stat.version, stat: *stat })
            }
        })
    }
}

fn check(path: &str, version: i32) -> AnyWrite<'_> {
    AnyWrite::ZooKeeper(WriteOp::Check { path: path.into(), version })
}

/// An operation of the request.
struct Operation<'a> {
    write: AnyWrite<'a>,
    /// Index of the step that it belongs to.
    step: usize,
    role: Role,
}

#[derive(Clone, Copy)]
enum Role {
    /// The operation implements the whole step.
    Whole,
    /// The operation creates a znode to test that it is absent.
    Probe,
    /// The operation deletes the probe znode.
    EndOfProbe,
}

/// Sends the steps in one multi. Falls back to standard ZooKeeper operations if the server lacks a feature.
pub(super) fn commit(client: &Client, steps: Vec<Step<'_>>) -> Pending<Vec<WriteResult>> {
    let mut operations = Vec::with_capacity(steps.len());
    for (index, step) in steps.iter().enumerate() {
        match step.write(client) {
            Ok(write) => operations.push(Operation { write, step: index, role: Role::Whole }),
            Err(error) => return Pending::failed(error.into()),
        }
    }
    let needs: Vec<Feature> = steps.iter().filter_map(Step::needs).collect();
    let is_plain = needs.is_empty();
    let committed = submit(client, &steps, operations, needs);
    if is_plain {
        return committed;
    }
    let (client, steps) = (client.clone(), steps.into_iter().map(Step::into_owned).collect());
    committed.or_else(Error::is_unimplemented, move || async move { commit_emulated(&client, steps).await })
}

fn submit(
    client: &Client,
    steps: &[Step<'_>],
    operations: Vec<Operation<'_>>,
    needs: Vec<Feature>,
) -> Pending<Vec<WriteResult>> {
    let is_ephemeral = |operation: &Operation<'_>| matches!(&steps[operation.step], Step::Create { options, .. } if options.mode.is_ephemeral());
    let effect = Effect::Multi {
        ephemerals: (0..operations.len()).filter(|&index| is_ephemeral(&operations[index])).collect(),
        deleted: steps
            .iter()
            .filter_map(|step| match step {
                Step::Delete { path, .. } => Some(path.clone()),
                _ => None,
            })
            .collect(),
    };
    let (writes, roles): (Vec<_>, Vec<_>) =
        operations.into_iter().map(|operation| (operation.write, operation.role)).unzip();
    let mut frame = Vec::new();
    Writes::Multi(writes).encode(&mut frame);
    let encoded = Encoded { op: OpCode::Multi, frame, versioned: false, effect, needs };
    let chroot = client.chroot.clone();
    client.submit_encoded(encoded, None, move |reply| {
        let results =
            results(reply)?.into_iter().zip(roles).filter_map(|(result, role)| match (role, result) {
                (Role::EndOfProbe, _) => None,
                (Role::Probe, _) => Some(Ok(WriteResult::Checked)),
                (Role::Whole, OpResult::Create2 { path, stat }) => {
                    Some(Ok(WriteResult::Created { path: chroot.to_client(path), stat }))
                }
                // Some servers answer createContainer and createTTL like this.
                (Role::Whole, OpResult::Create { path }) => {
                    Some(Ok(WriteResult::Created { path: chroot.to_client(path), stat: Stat::default() }))
                }
                (Role::Whole, OpResult::SetData { stat }) => Some(Ok(WriteResult::Set(stat))),
                (Role::Whole, OpResult::Delete) => Some(Ok(WriteResult::Deleted)),
                (Role::Whole, OpResult::Check) => Some(Ok(WriteResult::Checked)),
                (Role::Whole, OpResult::Error(code)) => Some(Err(Error::refused(code))),
                (Role::Whole, OpResult::GetData { .. } | OpResult::GetChildren { .. }) => {
                    Some(Err(mismatched_result()))
                }
            });
        results.collect()
    })
}

/// Commits with standard ZooKeeper operations. A znode's absence is tested by creating and immediately deleting it. If
/// its parent is missing too, the parent is probed instead.
async fn commit_emulated(client: &Client, steps: Vec<Step<'static>>) -> Result<Vec<WriteResult>, Error> {
    let mut probed: Vec<&str> = Vec::with_capacity(steps.len());
    for step in &steps {
        probed.push(if let Step::CheckAbsent { path } = step { path } else { "" });
    }
    let versions = versions_if_unchanged(client, &steps).await?;
    let open = open_acl();
    loop {
        let mut operations = Vec::with_capacity(steps.len());
        for (index, step) in steps.iter().enumerate() {
            let mut add = |write, role| operations.push(Operation { write, step: index, role });
            match step {
                Step::CheckAbsent { .. } => {
                    let path = probed[index];
                    let create = Create {
                        form: CreateForm::Create,
                        path: path.into(),
                        data: Some(b""),
                        acl: entries(&open),
                        flags: CreateMode::Persistent as i32,
                    };
                    add(AnyWrite::ZooKeeper(WriteOp::Create(create)), Role::Probe);
                    let delete = WriteOp::Delete { path: path.into(), version: -1 };
                    add(AnyWrite::ZooKeeper(delete), Role::EndOfProbe);
                }
                Step::CheckUnchanged { path, .. } => add(check(path, versions[index]), Role::Whole),
                step => add(step.write(client)?, Role::Whole),
            }
        }
        let of_steps: Vec<usize> = operations.iter().map(|operation| operation.step).collect();
        let (index, code, request) = match submit(client, &steps, operations, Vec::new()).await {
            Err(Error::Multi { index, code, request }) => (of_steps[index], code, request),
            committed => return committed,
        };
        let Step::CheckAbsent { path } = &steps[index] else {
            return Err(Error::Multi { index, code, request });
        };
        match code {
            ErrorCode::NoNode => probed[index] = parent(probed[index]),
            // Another client has created the parent in the meantime.
            ErrorCode::NodeExists if probed[index] != path => probed[index] = path,
            code => {
                let request = RequestName::new(OpCode::Check, Some(path.clone()));
                return Err(Error::Multi { index, code, request });
            }
        }
    }
}

/// Returns the version to check for each step. If its znode has changed, this is a version that no znode has.
async fn versions_if_unchanged(client: &Client, steps: &[Step<'_>]) -> Result<Vec<i32>, Error> {
    let (client, mut versions) = (client.with_real_root(), vec![-1; steps.len()]);
    let checks = Vec::from_iter(steps.iter().enumerate().filter_map(|(at, step)| match step {
        Step::CheckUnchanged { path, stat } => Some((at, path, stat)),
        _ => None,
    }));
    if let Some((_, path, _)) = checks.first() {
        // The server may be behind.
        client.sync(path).await?;
    }
    let fields = |stat: &Stat| [stat.czxid.0, stat.mzxid.0, stat.aversion.into()];
    let differs = |found: &Stat, stat: &Stat| {
        fields(found).into_iter().zip(fields(stat)).any(|(is, was)| was != -1 && is != was)
    };
    let take = |(at, _, stat): (usize, _, &Stat), read| {
        versions[at] = match read {
            Ok(Some(found)) if differs(&found, stat) => i32::MIN,
            // If the znode is missing or unreadable, the check in the multi reports that.
            Ok(_) | Err(Error::Server { .. }) => stat.version,
            Err(error) => return Err(error),
        };
        Ok(())
    };
    pipeline::each(checks, |(_, path, _)| client.exists(path), take).await?;
    Ok(versions)
}

fn parent(path: &str) -> &str {
    match path.rfind('/') {
        Some(0) | None => "/",
        Some(slash) => &path[..slash],
    }
}
