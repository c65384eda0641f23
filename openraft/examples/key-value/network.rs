//! The network: a connection on loopback carries one line of JSON, and one line as its answer.
//!
//! A node listens on any free port, and writes it into a file that the others read. Invariant: the
//! answer is a `Result`, whose error is a text.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{Fatal, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, StreamAppendResult, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{BasicNode, RaftNetworkFactory, RaftNetworkV2, ReadPolicy};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, to_value};
use stonelog_openraft::LogStore;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::machine::{Machine, Put, State, Types, Values};
use crate::processes::address_file;

type Raft = openraft::Raft<Types, Machine>;
pub type Failure = Box<dyn Error + Send + Sync>;

#[derive(Serialize, Deserialize)]
pub enum Request {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
    Snapshot(VoteOf<Types>, State),
    Put(Put),
    /// A linearizable read.
    Get(String),
    /// What this node has applied so far.
    Values,
}

pub async fn listen(directory: &Path, id: u64) -> io::Result<TcpListener> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let unfinished = directory.join(format!("{id}.next"));
    std::fs::write(&unfinished, listener.local_addr()?.to_string())?;
    std::fs::rename(unfinished, address_file(directory, id))?;
    Ok(listener)
}

pub async fn serve<R, A>(
    listener: TcpListener,
    answer: impl FnOnce(R) -> A + Clone + Send + 'static,
) -> io::Result<()>
where
    R: DeserializeOwned + Send,
    A: Future<Output = Result<Value, Failure>> + Send,
{
    loop {
        let (mut stream, _) = listener.accept().await?;
        let answer = answer.clone();
        // If the caller has gone, nobody needs the task's error.
        tokio::spawn(async move {
            let answer = answer(receive(&mut stream).await?).await;
            send(&mut stream, &answer.map_err(|error| error.to_string())).await
        });
    }
}

#[derive(Clone)]
pub struct Service {
    pub raft: Raft,
    pub store: LogStore<Types>,
    pub machine: Machine,
}

impl Service {
    pub async fn answer(self, request: Request) -> Result<Value, Failure> {
        let Service { raft, store, machine } = self;
        Ok(match request {
            Request::Append(append) => {
                let appended: StreamAppendResult<Types> =
                    raft.append_entries(append).await?.map_err(Into::into);
                to_value(appended)?
            }
            Request::Vote(vote) => to_value(raft.vote(vote).await?)?,
            Request::Snapshot(vote, state) => {
                to_value(raft.install_full_snapshot(vote, state.into_snapshot()).await?)?
            }
            Request::Put(put) => {
                // Without this check, a value that is too large would stop the node.
                store.check_request(&put)?;
                to_value(raft.client_write(put).await?.log_id)?
            }
            Request::Get(key) => {
                raft.ensure_linearizable(ReadPolicy::ReadIndex).await?;
                to_value(machine.state.lock().await.values.get(&key))?
            }
            Request::Values => to_value(&machine.state.lock().await.values)?,
        })
    }
}

/// Waits until the node stops, for example after an error of its store.
pub async fn stopped(raft: &Raft) -> Fatal<Types> {
    let mut metrics = raft.metrics();
    loop {
        let is_gone = metrics.changed().await.is_err();
        match metrics.borrow_watched().running_state.clone() {
            Err(fatal) => return fatal,
            Ok(()) if is_gone => return Fatal::Panicked,
            Ok(()) => {}
        }
    }
}

async fn send(stream: &mut TcpStream, message: &impl Serialize) -> io::Result<()> {
    let line = serde_json::to_string(message)? + "\n";
    stream.write_all(line.as_bytes()).await
}

async fn receive<T: DeserializeOwned>(stream: &mut TcpStream) -> io::Result<T> {
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).await?;
    Ok(serde_json::from_str(&line)?)
}

pub struct Peers {
    pub directory: PathBuf,
}

impl Peers {
    pub fn peer(&self, id: u64) -> Peer {
        Peer { address_file: address_file(&self.directory, id) }
    }
}

impl RaftNetworkFactory<Types> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, id: u64, _: &BasicNode) -> Peer {
        self.peer(id)
    }
}

pub struct Peer {
    address_file: PathBuf,
}

impl Peer {
    pub async fn ask<T: DeserializeOwned>(&self, request: &impl Serialize) -> io::Result<T> {
        let mut stream = TcpStream::connect(std::fs::read_to_string(&self.address_file)?).await?;
        send(&mut stream, request).await?;
        receive::<Result<T, String>>(&mut stream).await?.map_err(io::Error::other)
    }

    async fn call<T: DeserializeOwned>(&self, request: Request) -> Result<T, Unreachable<Types>> {
        self.ask(&request).await.map_err(|error| Unreachable::new(&error))
    }
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = Values;

    async fn append_entries(
        &mut self,
        append: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let appended: StreamAppendResult<Types> = self.call(Request::Append(append)).await?;
        Ok(appended.map_err(Into::into))
    }

    async fn vote(
        &mut self,
        vote: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(self.call(Request::Vote(vote)).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, Values>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        Ok(self.call(Request::Snapshot(vote, State::of(snapshot.meta, snapshot.snapshot))).await?)
    }
}
