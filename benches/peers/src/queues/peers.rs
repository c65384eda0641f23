//! The measured queues. In each one, a push and an acknowledgement are durable when they return, and a job
//! that was only taken comes again after a crash.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use redb::{ReadableDatabase, ReadableTable, TableDefinition};

pub trait DurableQueue: Sync {
    fn push(&self, job: &[u8]) -> Result<()>;

    /// Waits for a job, and acknowledges it.
    fn finish_one(&self) -> Result<Vec<u8>>;
}

pub type Open = fn(&Path) -> Result<Box<dyn DurableQueue>>;

pub const ALL: [(&str, Open); 5] = [
    ("stonelog", |directory| Ok(Box::new(stonelog::Queue::open(directory)?))),
    ("SQLite", |directory| Ok(Locked::boxed(Sqlite::open(directory, Sqlite::SMALL_PAGE_BYTES)?))),
    ("queue-file", |directory| Ok(Locked::boxed(open_queue_file(directory)?))),
    ("yaque", |directory| Ok(Locked::boxed(Yaque::open(directory)?))),
    ("redb", |directory| Ok(Locked::boxed(Redb::open(directory)?))),
];

impl DurableQueue for stonelog::Queue {
    fn push(&self, job: &[u8]) -> Result<()> {
        Ok(stonelog::Queue::push(self, job).map(drop)?)
    }

    fn finish_one(&self) -> Result<Vec<u8>> {
        let job = self.take(Duration::MAX)?.context("an endless wait has ended")?;
        let bytes = job.to_vec();
        job.ack()?;
        Ok(bytes)
    }
}

/// A queue for one thread at a time. Taking a job writes nothing, which is the cheapest way for each peer.
trait Serial: Send + 'static {
    fn push(&mut self, job: &[u8]) -> Result<()>;

    /// The queue is not empty.
    fn finish_oldest(&mut self) -> Result<Vec<u8>>;
}

/// Lets threads share a peer, and wakes its workers without polling.
struct Locked<Q> {
    /// The queue, and the number of its jobs.
    state: Mutex<(Q, u64)>,
    pushed: Condvar,
}

impl<Q: Serial> Locked<Q> {
    fn boxed(queue: Q) -> Box<dyn DurableQueue> {
        Box::new(Locked { state: Mutex::new((queue, 0)), pushed: Condvar::new() })
    }

    fn lock(&self) -> MutexGuard<'_, (Q, u64)> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<Q: Serial> DurableQueue for Locked<Q> {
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
        queue.finish_oldest()
    }
}

/// rusqlite 0.43, in WAL mode with `synchronous = FULL`. Like an unshared queue, it keeps its lock.
pub struct Sqlite(pub rusqlite::Connection);

impl Sqlite {
    pub const DEFAULT_PAGE_BYTES: u32 = 4096;
    /// A commit writes whole pages, so small ones suit single jobs.
    pub const SMALL_PAGE_BYTES: u32 = 1024;

    pub fn open(directory: &Path, page_bytes: u32) -> Result<Sqlite> {
        let connection = rusqlite::Connection::open(directory.join("queue.sqlite"))?;
        connection.pragma_update(None, "page_size", page_bytes)?;
        connection.pragma_update(None, "locking_mode", "exclusive")?;
        connection.pragma_update(None, "mmap_size", 1 << 30)?;
        connection.pragma_update(None, "journal_mode", "wal")?;
        connection.pragma_update(None, "synchronous", "full")?;
        connection.execute("create table jobs (id integer primary key, bytes blob not null)", ())?;
        Ok(Sqlite(connection))
    }
}

impl Serial for Sqlite {
    fn push(&mut self, job: &[u8]) -> Result<()> {
        self.0.prepare_cached("insert into jobs (bytes) values (?1)")?.execute([job])?;
        Ok(())
    }

    fn finish_oldest(&mut self) -> Result<Vec<u8>> {
        let mut oldest = self.0.prepare_cached("select id, bytes from jobs order by id limit 1")?;
        let (id, bytes): (i64, Vec<u8>) = oldest.query_row((), |row| Ok((row.get(0)?, row.get(1)?)))?;
        self.0.prepare_cached("delete from jobs where id = ?1")?.execute([id])?;
        Ok(bytes)
    }
}

/// queue-file 2.0, which syncs each write. It need not overwrite finished jobs with zeros.
fn open_queue_file(directory: &Path) -> Result<queue_file::QueueFile> {
    // An empty queue shrinks to this size, and would have to grow again.
    let mut queue = queue_file::QueueFile::with_capacity(directory.join("queue"), 16 << 20)?;
    queue.set_sync_writes(true);
    queue.set_overwrite_on_remove(false);
    Ok(queue)
}

impl Serial for queue_file::QueueFile {
    fn push(&mut self, job: &[u8]) -> Result<()> {
        Ok(self.add(job)?)
    }

    fn finish_oldest(&mut self) -> Result<Vec<u8>> {
        let job = self.peek()?.context("the queue is empty")?;
        self.remove()?;
        Ok(job)
    }
}

/// yaque 0.6. It never syncs, so this adapter syncs the file that each call has written.
struct Yaque {
    sender: yaque::Sender,
    receiver: yaque::Receiver,
    directory: PathBuf,
    segment: File,
}

impl Yaque {
    fn open(directory: &Path) -> Result<Yaque> {
        // All jobs of a measurement fit into the first segment.
        let sender = yaque::SenderBuilder::new().segment_size(1 << 40).open(directory)?;
        let receiver = yaque::Receiver::open(directory)?;
        Ok(Yaque {
            sender,
            receiver,
            directory: directory.into(),
            segment: File::open(directory.join("0.q"))?,
        })
    }
}

impl Serial for Yaque {
    fn push(&mut self, job: &[u8]) -> Result<()> {
        self.sender.try_send(job).map_err(|_| anyhow!("yaque has refused a job"))?;
        Ok(self.segment.sync_data()?)
    }

    fn finish_oldest(&mut self) -> Result<Vec<u8>> {
        let job = self.receiver.try_recv().map_err(|_| anyhow!("yaque has no job"))?.try_into_inner()?;
        self.receiver.save()?;
        File::open(self.directory.join("recv-metadata"))?.sync_data()?;
        Ok(job)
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
        Ok(Redb { database: redb::Database::create(directory.join("queue.redb"))?, ids: BTreeSet::new() })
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

    fn finish_oldest(&mut self) -> Result<Vec<u8>> {
        let id = self.ids.pop_first().context("the queue is empty")?;
        let table = self.database.begin_read()?.open_table(JOBS)?;
        let job = ReadableTable::get(&table, id)?.context("a job is missing")?.value().to_vec();
        drop(table);
        let transaction = self.database.begin_write()?;
        transaction.open_table(JOBS)?.remove(id)?;
        transaction.commit()?;
        Ok(job)
    }
}
