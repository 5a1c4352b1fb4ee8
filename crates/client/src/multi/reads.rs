//! Sends the reads of a multi.

use ostler_types::ErrorCode;
use ostler_wire::OpCode;
use ostler_wire::keeper::{self, Feature, Kinds, List, ListForm};
use ostler_wire::multi::OpResult;

use super::{ReadResult, mismatched_result, results};
use crate::client::{Client, Encoded, Pending};
use crate::error::{Error, error_code};
use crate::machine::Effect;
use crate::pipeline;

/// A read of the znode with this path at the server.
#[derive(Debug)]
pub(super) enum Read {
    /// Data and Stat.
    Data(String),
    /// Names of the children.
    Children(String),
    /// The Stat alone. ZooKeeper's servers do not have this in a multi.
    Stat(String),
}

impl Read {
    fn operation(&self) -> keeper::Read<'_> {
        match self {
            Read::Data(path) => keeper::Read::GetData { path: path.into(), watch: false },
            Read::Stat(path) => keeper::Read::Exists { path: path.into(), watch: false },
            Read::Children(path) => keeper::Read::List(List {
                form: ListForm::Names,
                path: path.into(),
                watch: false,
                kinds: Kinds::All,
                with_stats: false,
                with_data: false,
            }),
        }
    }

    /// Sends this read as a separate request.
    fn submit(&self, client: &Client) -> Pending<ReadResult> {
        match self {
            Read::Data(path) => client.get_data(path).map(|(data, stat)| ReadResult::Data(data, stat)),
            Read::Children(path) => client.get_children(path).map(|(names, _)| ReadResult::Children(names)),
            Read::Stat(path) => client.stat(path).map(|stat| ReadResult::Data(Vec::new(), stat)),
        }
    }
}

type Results = Vec<Result<ReadResult, ErrorCode>>;

pub(super) fn send(client: &Client, reads: Vec<Read>) -> Pending<Results> {
    let is_plain = reads.iter().all(|read| !matches!(read, Read::Stat(_)));
    let mut frame = Vec::new();
    let operations: Vec<_> = reads.iter().map(Read::operation).collect();
    keeper::encode_reads(&operations, &mut frame);
    let needs = if is_plain { Vec::new() } else { vec![Feature::MultiRead] };
    let encoded = Encoded { op: OpCode::MultiRead, frame, versioned: false, effect: Effect::None, needs };
    let sent = client.submit_encoded(encoded, None, |reply| {
        let results = results(reply)?.into_iter().map(|result| match result {
            OpResult::GetData { data, stat } => Ok(Ok(ReadResult::Data(data.unwrap_or_default(), stat))),
            OpResult::GetChildren { children } => Ok(Ok(ReadResult::Children(children))),
            OpResult::Error(code) => match error_code(code) {
                Some(code) => Ok(Err(code)),
                None => Err(Error::refused(code)),
            },
            _ => Err(mismatched_result()),
        });
        results.collect()
    });
    if is_plain {
        return sent;
    }
    let client = client.with_real_root();
    sent.or_else(Error::is_refusal, move || async move { send_singly(&client, reads).await })
}

async fn send_singly(client: &Client, reads: Vec<Read>) -> Result<Results, Error> {
    let mut results = Vec::with_capacity(reads.len());
    pipeline::each(
        reads,
        |read| read.submit(client),
        |_, result| {
            results.push(match result {
                Ok(result) => Ok(result),
                Err(Error::Server { code, .. }) => Err(code),
                Err(error) => return Err(error),
            });
            Ok(())
        },
    )
    .await?;
    Ok(results)
}
