//! The contents of multi and multiRead (protocol, "multi / multiRead framing").
//!
//! Requests and results are sequences of a small header and a record, and a last header marks the end. Decoding refuses
//! what Apache ZooKeeper 3.9.5 refuses: reads in a multi, writes in a multiRead, other operations in either, and a null
//! ACL vector. In a create, create2 or createContainer it also refuses flags that name no mode, or a mode with a time
//! to live.
//!
//! As in ZooKeeper, a createTTL whose flags need no time to live is a plain create, and a create with the flags of a
//! container is a createContainer.

use std::borrow::Cow;

use ostler_types::{CreateMode, ErrorCode, Stat};

use crate::jute::{DecodeError, Reader, Result, Writer};
use crate::keeper::KeeperOp;
use crate::opcode::OpCode;
use crate::request::{Create, CreateForm};
use crate::response;

/// One operation of a multi.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteOp<'a> {
    /// Any of the four creates. Its ACL and flags are checked as described in [the module](self).
    Create(Create<'a>),
    /// Delete a znode.
    Delete { path: Cow<'a, str>, version: i32 },
    /// Replace the data.
    SetData { path: Cow<'a, str>, data: Option<&'a [u8]>, version: i32 },
    /// Fail unless the znode has this version.
    Check { path: Cow<'a, str>, version: i32 },
}

impl WriteOp<'_> {
    pub fn op(&self) -> OpCode {
        match self {
            WriteOp::Create(create) => create.form.op(),
            WriteOp::Delete { .. } => OpCode::Delete,
            WriteOp::SetData { .. } => OpCode::SetData,
            WriteOp::Check { .. } => OpCode::Check,
        }
    }

    pub fn path(&self) -> &str {
        match self {
            WriteOp::Create(Create { path, .. })
            | WriteOp::Delete { path, .. }
            | WriteOp::SetData { path, .. }
            | WriteOp::Check { path, .. } => path,
        }
    }
}

/// One operation of a multiRead. Watches cannot be set: a `watch` flag is ignored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadOp<'a> {
    /// Data and Stat.
    GetData { path: Cow<'a, str> },
    /// Names of the children.
    GetChildren { path: Cow<'a, str> },
}

impl ReadOp<'_> {
    pub fn op(&self) -> OpCode {
        match self {
            ReadOp::GetData { .. } => OpCode::GetData,
            ReadOp::GetChildren { .. } => OpCode::GetChildren,
        }
    }
}

/// The result of one operation of a multi or multiRead, as a client reads it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpResult {
    /// Of create.
    Create { path: String },
    /// Of create2, createContainer and createTTL.
    Create2 { path: String, stat: Stat },
    /// Of delete, and of Keeper's deletes.
    Delete,
    /// Of setData.
    SetData { stat: Stat },
    /// Of check, and of Keeper's checks.
    Check,
    /// Of getData; without data of exists, which only Keeper has in a multiRead.
    GetData { data: Option<Vec<u8>>, stat: Stat },
    /// Of getChildren.
    GetChildren { children: Vec<String> },
    /// An operation without a result. In a failed multi: 0 for the operations before the one that failed, then its
    /// error, then `RUNTIMEINCONSISTENCY`. In a multiRead: the operation's own error.
    Error(i32),
}

/// Appends the results of a multi or multiRead to a reply; see
/// [`ReplyWriter::multi`](crate::ReplyWriter::multi).
#[derive(Debug)]
pub struct ResultsWriter<'w, 'o> {
    /// Offset of the first result in the output.
    pub(crate) start: usize,
    pub(crate) writer: &'w mut Writer<'o>,
}

/// The value of `MultiHeader.err` where it has no meaning.
const NO_ERR: i32 = -1;
/// The value of `MultiHeader.type` for an error and at the end.
const NO_OP: i32 = -1;

pub(crate) fn write_header(writer: &mut Writer<'_>, op: i32, done: bool, err: i32) {
    writer.int(op);
    writer.boolean(done);
    writer.int(err);
}

/// The type and err of the next header; `None` at the end.
pub(crate) fn read_header(reader: &mut Reader<'_>) -> Result<Option<(i32, i32)>> {
    let (op, done, err) = (reader.int()?, reader.boolean()?, reader.int()?);
    Ok(if done { None } else { Some((op, err)) })
}

impl<'w, 'o> ResultsWriter<'w, 'o> {
    pub(crate) fn new(writer: &'w mut Writer<'o>) -> Self {
        ResultsWriter { start: writer.len(), writer }
    }

    fn ok(&mut self, op: OpCode) -> &mut Writer<'o> {
        write_header(self.writer, op.code(), false, 0);
        self.writer
    }

    pub fn create(&mut self, path: &str) {
        self.ok(OpCode::Create).string(path);
    }

    /// The result of a create2, createContainer or createTTL.
    pub fn create2(&mut self, path: &str, stat: &Stat) {
        let writer = self.ok(OpCode::Create2);
        writer.string(path);
        response::write_stat(writer, stat);
    }

    pub fn delete(&mut self) {
        self.ok(OpCode::Delete);
    }

    pub fn set_data(&mut self, stat: &Stat) {
        response::write_stat(self.ok(OpCode::SetData), stat);
    }

    pub fn check(&mut self) {
        self.ok(OpCode::Check);
    }

    pub fn get_data(&mut self, data: Option<&[u8]>, stat: &Stat) {
        let writer = self.ok(OpCode::GetData);
        writer.nullable_buffer(data);
        response::write_stat(writer, stat);
    }

    pub fn get_children(&mut self, names: impl IntoIterator<Item = impl AsRef<[u8]>>) {
        self.ok(OpCode::GetChildren).vector(names, |writer, name| writer.buffer(name.as_ref()));
    }

    /// Appends an operation without a result: it failed with `error`, or was rolled back because another one failed
    /// (`None`).
    pub fn error(&mut self, error: Option<ErrorCode>) {
        self.error_code(error.map_or(0, ErrorCode::code));
    }

    /// Like [`error`](Self::error), for a code that only some clients recognize.
    pub fn error_code(&mut self, err: i32) {
        write_header(self.writer, NO_OP, false, err);
        self.writer.int(err);
    }

    /// The result of a write that only Keeper has; with a path if it creates.
    pub fn keeper(&mut self, op: KeeperOp, path: Option<&str>) {
        write_header(self.writer, op.code(), false, 0);
        if let Some(path) = path {
            self.writer.string(path);
        }
    }

    pub(crate) fn end(self) {
        end_results(self.writer);
    }
}

/// Appends the header that terminates the results.
pub(crate) fn end_results(writer: &mut Writer<'_>) {
    write_header(writer, NO_OP, true, NO_ERR);
}

pub(crate) fn decode_writes<'a>(reader: &mut Reader<'a>) -> Result<Vec<WriteOp<'a>>> {
    let mut ops = Vec::new();
    while let Some((op, _)) = read_header(reader)? {
        ops.push(decode_write(op, reader)?);
    }
    Ok(ops)
}

pub(crate) fn decode_write<'a>(op: i32, reader: &mut Reader<'a>) -> Result<WriteOp<'a>> {
    Ok(match OpCode::from_code(op) {
        Some(OpCode::Create) => WriteOp::Create(decode_create(CreateForm::Create, reader)?),
        Some(OpCode::Create2) => WriteOp::Create(decode_create(CreateForm::Create2, reader)?),
        Some(OpCode::CreateContainer) => WriteOp::Create(decode_create(CreateForm::Container, reader)?),
        Some(OpCode::CreateTtl) => WriteOp::Create(decode_create_ttl(reader)?),
        Some(OpCode::Delete) => WriteOp::Delete { path: reader.string()?, version: reader.int()? },
        Some(OpCode::SetData) => {
            WriteOp::SetData { path: reader.string()?, data: reader.buffer()?, version: reader.int()? }
        }
        Some(OpCode::Check) => WriteOp::Check { path: reader.string()?, version: reader.int()? },
        _ => return Err(DecodeError::OperationNotAllowed(op)),
    })
}

fn decode_create<'a>(form: CreateForm, reader: &mut Reader<'a>) -> Result<Create<'a>> {
    let mut create = Create::decode(form, reader)?;
    match CreateMode::from_flags(create.flags) {
        None | Some(CreateMode::PersistentWithTtl | CreateMode::PersistentSequentialWithTtl) => {
            return Err(DecodeError::CreateFlags(create.flags));
        }
        Some(CreateMode::Container) => create.form = CreateForm::Container,
        Some(_) => {}
    }
    if create.acl.is_none() {
        return Err(DecodeError::NullVector);
    }
    Ok(create)
}

/// As in ZooKeeper, flags that name no mode and a null ACL are accepted here, and the operation fails on its own.
fn decode_create_ttl<'a>(reader: &mut Reader<'a>) -> Result<Create<'a>> {
    let mut create = Create::decode(CreateForm::Ttl(0), reader)?;
    match CreateMode::from_flags(create.flags) {
        Some(CreateMode::PersistentWithTtl | CreateMode::PersistentSequentialWithTtl) => {}
        Some(CreateMode::Container) => create.form = CreateForm::Container,
        None | Some(_) => create.form = CreateForm::Create,
    }
    Ok(create)
}

pub(crate) fn decode_reads<'a>(reader: &mut Reader<'a>) -> Result<Vec<ReadOp<'a>>> {
    let mut ops = Vec::new();
    while let Some((op, _)) = read_header(reader)? {
        let (path, _watch);
        ops.push(match OpCode::from_code(op) {
            Some(OpCode::GetData) => {
                (path, _watch) = (reader.string()?, reader.boolean()?);
                ReadOp::GetData { path }
            }
            Some(OpCode::GetChildren) => {
                (path, _watch) = (reader.string()?, reader.boolean()?);
                ReadOp::GetChildren { path }
            }
            _ => return Err(DecodeError::OperationNotAllowed(op)),
        });
    }
    Ok(ops)
}

pub(crate) fn write_writes(writer: &mut Writer<'_>, ops: &[WriteOp<'_>]) {
    ops.iter().for_each(|op| write_write(writer, op));
    write_header(writer, NO_OP, true, NO_ERR);
}

/// The header in front of an operation of a request.
pub(crate) fn write_request_header(writer: &mut Writer<'_>, op: i32) {
    write_header(writer, op, false, NO_ERR);
}

pub(crate) fn write_write(writer: &mut Writer<'_>, op: &WriteOp<'_>) {
    write_request_header(writer, op.op().code());
    match op {
        WriteOp::Create(create) => create.write(writer),
        WriteOp::SetData { path, data, version } => {
            writer.string(path);
            writer.nullable_buffer(*data);
            writer.int(*version);
        }
        WriteOp::Delete { path, version } | WriteOp::Check { path, version } => {
            writer.string(path);
            writer.int(*version);
        }
    }
}

pub(crate) fn write_reads(writer: &mut Writer<'_>, ops: &[ReadOp<'_>]) {
    for op in ops {
        write_header(writer, op.op().code(), false, NO_ERR);
        let (ReadOp::GetData { path } | ReadOp::GetChildren { path }) = op;
        writer.string(path);
        writer.boolean(false);
    }
    write_header(writer, NO_OP, true, NO_ERR);
}

pub(crate) fn decode_results(reader: &mut Reader<'_>) -> Result<Vec<OpResult>> {
    let mut results = Vec::new();
    while let Some((op, err)) = read_header(reader)? {
        if op == NO_OP {
            results.push(OpResult::Error(reader.int()?));
            continue;
        }
        // Keeper's form of a failed read.
        if err != 0 {
            results.push(OpResult::Error(err));
            continue;
        }
        results.push(match OpCode::from_code(op) {
            Some(OpCode::Create) => OpResult::Create { path: reader.string()?.into_owned() },
            Some(OpCode::Create2) => {
                OpResult::Create2 { path: reader.string()?.into_owned(), stat: response::read_stat(reader)? }
            }
            Some(OpCode::Delete) => OpResult::Delete,
            Some(OpCode::SetData) => OpResult::SetData { stat: response::read_stat(reader)? },
            Some(OpCode::Check) => OpResult::Check,
            Some(OpCode::GetData) => OpResult::GetData {
                data: reader.buffer()?.map(<[u8]>::to_vec),
                stat: response::read_stat(reader)?,
            },
            Some(OpCode::GetChildren) => OpResult::GetChildren { children: response::read_strings(reader)? },
            Some(OpCode::Exists) => OpResult::GetData { data: None, stat: response::read_stat(reader)? },
            _ => decode_keeper_result(op, reader)?,
        });
    }
    Ok(results)
}

/// The result of a write that only Keeper has.
fn decode_keeper_result(op: i32, reader: &mut Reader<'_>) -> Result<OpResult> {
    Ok(match KeeperOp::from_code(op) {
        Some(KeeperOp::CheckNotExists | KeeperOp::CheckStat) => OpResult::Check,
        Some(KeeperOp::RemoveRecursive | KeeperOp::TryRemove) => OpResult::Delete,
        Some(KeeperOp::CreateIfNotExists) => OpResult::Create { path: reader.string()?.into_owned() },
        _ => return Err(DecodeError::OperationNotAllowed(op)),
    })
}
