//! The measured queues. In each one, a push and an acknowledgement have reached the chosen level when
//! they return, and a job that was only taken comes again after a crash.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use redb::{ReadableDatabase, ReadableTable, TableDefinition};
use rusqlite::OptionalExtension;
use stonelog::{Durability, QueueOptions};

use crate::level::{Level, Offer};

pub trait JobQueue: Send + Sync {
    fn push(&self, job: &[u8]) -> Result<()>;

    /// Waits for a job, and acknowledges it.
    fn finish_one(&self) -> Result<Vec<u8>>;

    /// The same without waiting. It also finds the jobs of an earlier process.
    fn try_finish(&self) -> Result<Option<Vec<u8>>>;
}

pub struct Contender {
    pub name: &'static str,
    pub offers: &'static [Offer],
    pub open: fn(&Path, Level) -> Result<Box<dyn JobQueue>>,
}

pub static ALL: [Contender; 5] = [
    Contender {
        name: "stonelog-queue",
        offers: &[(Level::PowerCut, "Always"), (Level::Kill, "Interval of a second")],
        open: |directory, level| Ok(Box::new(stonelog_options(level).open(directory)?)),
    },
    Contender {
        name: "sqlite-queue",
        offers: &[(Level::PowerCut, "WAL, synchronous = FULL"), (Level::Kill, "WAL, synchronous = NORMAL")],
        open: |directory, level| Ok(Locked::boxed(Sqlite::open(directory, Sqlite::SMALL_PAGE_BYTES, level)?)),
    },
    Contender {
        name: "queue-file",
        offers: &[(Level::PowerCut, "sync_writes"), (Level::Kill, "without sync_writes")],
        open: |directory, level| Ok(Locked::boxed(open_queue_file(directory, level)?)),
    },
    Contender {
        name: "yaque",
        offers: &[(Level::PowerCut, "the adapter syncs"), (Level::Kill, "save after each job")],
        open: |directory, level| Ok(Locked::boxed(Yaque::open(directory, level)?)),
    },
    Contender {
        name: "redb-queue",
        offers: &[(Level::PowerCut, "Durability::Immediate")],
        open: |directory, _| Ok(Locked::boxed(Redb::open(directory)?)),
    },
];

pub fn stonelog_options(level: Level) -> QueueOptions {
    match level {
        Level::PowerCut => QueueOptions::new(),
        Level::Kill | Level::CleanEnd => {
            QueueOptions::new().durability(Durability::Interval(Duration::from_secs(1)))
        }
    }
}

impl JobQueue for stonelog::Queue {
    fn push(&self, job: &[u8]) -> Result<()> {
        Ok(stonelog::Queue::push(self, job).map(drop)?)
    }

    fn finish_one(&self) -> Result<Vec<u8>> {
        finish(self.take(Duration::MAX)?.context("an endless wait has ended")?)
    }

    fn try_finish(&self) -> Result<Option<Vec<u8>>> {
        self.take(Duration::ZERO)?.map(finish).transpose()
    }
}

fn finish(job: stonelog::Job) -> Result<Vec<u8>> {
    let bytes = job.to_vec();
    job.ack()?;
    Ok(bytes)
}

/// A queue for one thread at a time. Taking a job writes nothing, which is the cheapest way for each peer.
trait Serial: Send + 'static {
    fn push(&mut self, job: &[u8]) -> Result<()>;

    fn finish_oldest(&mut self) -> Result<Option<Vec<u8>>>;
}

/// Lets threads share a peer, and wakes its workers without polling.
struct Locked<Q> {
    /// The queue, and the number of jobs that this process has left in it.
    state: Mutex<(Q, u64)>,
    pushed: Condvar,
}

impl<Q: Serial> Locked<Q> {
    fn boxed(queue: Q) -> Box<dyn JobQueue> {
        Box::new(Locked { state: Mutex::new((queue, 0)), pushed: Condvar::new() })
    }

    fn lock(&self) -> MutexGuard<'_, (Q, u64)> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<Q: Serial> JobQueue for Locked<Q> {
    fn push(&self, job: &[u8]) -> Result<()> {
        let (queue, jobs) = &mut *self.lock();
        queue.push(job)?;
        *jobs += 1;
        self.pushed.notify_one();
        Ok(())
    }

    fn finish_one(&self) -> Result<Vec<u8>> {
        let filled = self.pushed.wait_while(self.lock(), |(_, jobs)| *jobs == 0);
        let (queue, jobs) = &mut *filled.unwrap_or_else(PoisonError::into_inner);
        *jobs -= 1;
        queue.finish_oldest()?.context("a job is missing")
    }

    fn try_finish(&self) -> Result<Option<Vec<u8>>> {
        let (queue, jobs) = &mut *self.lock();
        *jobs = jobs.saturating_sub(1);
        queue.finish_oldest()
    }
}

/// rusqlite 0.43, in WAL mode. Like an unshared queue, it keeps its lock.
pub struct Sqlite(pub rusqlite::Connection);

impl Sqlite {
    pub const DEFAULT_PAGE_BYTES: u32 = 4096;
    /// A commit writes whole pages, so small ones suit single jobs.
    pub const SMALL_PAGE_BYTES: u32 = 1024;

    pub fn open(directory: &Path, page_bytes: u32, level: Level) -> Result<Sqlite> {
        let connection = rusqlite::Connection::open(directory.join("queue.sqlite"))?;
        connection.pragma_update(None, "page_size", page_bytes)?;
        connection.pragma_update(None, "locking_mode", "exclusive")?;
        connection.pragma_update(None, "mmap_size", 1 << 30)?;
        connection.pragma_update(None, "journal_mode", "wal")?;
        connection.pragma_update(None, "synchronous", Sqlite::synchronous(level))?;
        connection
            .execute("create table if not exists jobs (id integer primary key, bytes blob not null)", ())?;
        Ok(Sqlite(connection))
    }

    /// `normal` syncs only in checkpoints. Unlike `off`, it keeps the file sound in a power cut.
    pub fn synchronous(level: Level) -> &'static str {
        if level == Level::PowerCut { "full" } else { "normal" }
    }

    pub fn insert(&self, job: &[u8]) -> Result<()> {
        self.0.prepare_cached("insert into jobs (bytes) values (?1)")?.execute([job])?;
        Ok(())
    }
}

impl Serial for Sqlite {
    fn push(&mut self, job: &[u8]) -> Result<()> {
        self.insert(job)
    }

    fn finish_oldest(&mut self) -> Result<Option<Vec<u8>>> {
        let mut oldest = self.0.prepare_cached("select id, bytes from jobs order by id limit 1")?;
        let row: Option<(i64, Vec<u8>)> =
            oldest.query_row((), |row| Ok((row.get(0)?, row.get(1)?))).optional()?;
        let Some((id, bytes)) = row else { return Ok(None) };
        self.0.prepare_cached("delete from jobs where id = ?1")?.execute([id])?;
        Ok(Some(bytes))
    }
}

/// queue-file 2.0. It need not overwrite finished jobs with zeros.
fn open_queue_file(directory: &Path, level: Level) -> Result<queue_file::QueueFile> {
    // An empty queue shrinks to this size, and would have to grow again.
    let mut queue = queue_file::QueueFile::with_capacity(directory.join("queue"), 16 << 20)?;
    queue.set_sync_writes(level == Level::PowerCut);
    queue.set_overwrite_on_remove(false);
    Ok(queue)
}

impl Serial for queue_file::QueueFile {
    fn push(&mut self, job: &[u8]) -> Result<()> {
        Ok(self.add(job)?)
    }

    fn finish_oldest(&mut self) -> Result<Option<Vec<u8>>> {
        let Some(job) = self.peek()? else { return Ok(None) };
        self.remove()?;
        Ok(Some(job))
    }
}

/// yaque 0.6. It never syncs, so for a power cut this adapter syncs the file that each call has written.
struct Yaque {
    sender: yaque::Sender,
    receiver: yaque::Receiver,
    directory: PathBuf,
    segment: File,
    sync_each: bool,
}

impl Yaque {
    fn open(directory: &Path, level: Level) -> Result<Yaque> {
        // A killed process leaves its locks behind.
        for lock in ["send.lock", "recv.lock"].map(|name| directory.join(name)) {
            if lock.exists() {
                std::fs::remove_file(lock)?;
            }
        }
        // All jobs of a measurement fit into the first segment.
        let sender = yaque::SenderBuilder::new().segment_size(1 << 40).open(directory)?;
        let receiver = yaque::Receiver::open(directory)?;
        Ok(Yaque {
            sender,
            receiver,
            directory: directory.into(),
            segment: File::open(directory.join("0.q"))?,
            sync_each: level == Level::PowerCut,
        })
    }
}

impl Serial for Yaque {
    fn push(&mut self, job: &[u8]) -> Result<()> {
        self.sender.try_send(job).map_err(|_| anyhow!("yaque has refused a job"))?;
        if self.sync_each {
            self.segment.sync_data()?;
        }
        Ok(())
    }

    fn finish_oldest(&mut self) -> Result<Option<Vec<u8>>> {
        let job = match self.receiver.try_recv() {
            Ok(job) => job.try_into_inner()?,
            Err(yaque::TryRecvError::QueueEmpty) => return Ok(None),
            Err(yaque::TryRecvError::Io(error)) => return Err(error.into()),
        };
        self.receiver.save()?;
        if self.sync_each {
            File::open(self.directory.join("recv-metadata"))?.sync_data()?;
        }
        Ok(Some(job))
    }
}

/// redb 4, with its default durability.
struct Redb {
    database: redb::Database,
    ids: BTreeSet<u64>,
}

const JOBS: TableDefinition<u64, &[u8]> = TableDefinition::new("jobs");

impl Redb {
    fn open(directory: &Path) -> Result<Redb> {
        let database = redb::Database::create(directory.join("queue.redb"))?;
        let transaction = database.begin_write()?;
        let ids =
            transaction.open_table(JOBS)?.iter()?.map(|job| Ok(job?.0.value())).collect::<Result<_>>()?;
        transaction.commit()?;
        Ok(Redb { database, ids })
    }
}

impl Serial for Redb {
    fn push(&mut self, job: &[u8]) -> Result<()> {
        let id = self.ids.last().map_or(0, |last| last + 1);
        let transaction = self.database.begin_write()?;
        transaction.open_table(JOBS)?.insert(id, job)?;
        self.ids.insert(id);
        Ok(transaction.commit()?)
    }

    fn finish_oldest(&mut self) -> Result<Option<Vec<u8>>> {
        let Some(id) = self.ids.pop_first() else { return Ok(None) };
        let table = self.database.begin_read()?.open_table(JOBS)?;
        let job = ReadableTable::get(&table, id)?.context("a job is missing")?.value().to_vec();
        drop(table);
        let transaction = self.database.begin_write()?;
        transaction.open_table(JOBS)?.remove(id)?;
        transaction.commit()?;
        Ok(Some(job))
    }
}
