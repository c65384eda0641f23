//! The clients of a run. They live through all its faults and recoveries.
//!
//! Invariant: a client works only in bursts. So the logs also get idle, and waiting costs little.

use std::sync::Arc;

use tokio::sync::Mutex;
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::clients::connection::{Answered, Client};
use super::clients::consumer::Consumer;
use super::clients::producer::Producer;
use super::clients::transactor::{NAMES, Transactor};
use super::dice::{chance, millis};
use super::judge::model::{Reader, Shared};

pub struct Traffic {
    producers: [Arc<Mutex<Producer>>; 2],
    transactors: Vec<Arc<Mutex<Transactor>>>,
    consumers: [Arc<Mutex<Consumer>>; 3],
    /// A consumer works in one of this many pauses.
    laziness: usize,
}

impl Traffic {
    #[allow(clippy::arc_with_non_send_sync, reason = "an owned guard needs an Arc")]
    pub fn new(model: &Shared) -> Traffic {
        let producer = |name| Producer::new(name, Client::new(Vec::new()), model.clone());
        let consumer = |reader| Consumer::new(reader, Client::new(Vec::new()), model.clone());
        let transactor =
            |name| Arc::new(Mutex::new(Transactor::new(name, Client::new(Vec::new()), model.clone())));
        Traffic {
            transactors: NAMES.into_iter().filter(|_| chance(2)).map(transactor).collect(),
            laziness: if chance(2) { 2 } else { 6 },
            producers: ['p', 'q'].map(|name| Arc::new(Mutex::new(producer(name)))),
            consumers: [Reader::Alone, Reader::Group, Reader::Group]
                .map(|reader| Arc::new(Mutex::new(consumer(reader)))),
        }
    }

    /// Lets the idle producers work in the background.
    pub fn produce(&self, bootstrap: &[String]) {
        for mut producer in
            self.producers.iter().filter_map(|producer| producer.clone().try_lock_owned().ok())
        {
            (producer.client.bootstrap, producer.client.is_lossy) = (bootstrap.to_vec(), chance(2));
            spawn_local(async move { producer.work().await });
        }
        for mut transactor in self.transactors.iter().filter_map(|it| it.clone().try_lock_owned().ok()) {
            (transactor.client.bootstrap, transactor.client.is_lossy) = (bootstrap.to_vec(), chance(3));
            spawn_local(async move { transactor.work().await });
        }
    }

    /// Lets some of the idle consumers work in the background.
    pub fn consume(&self, bootstrap: &[String]) {
        let idle = self.consumers.iter().filter_map(|consumer| consumer.clone().try_lock_owned().ok());
        for mut consumer in idle.filter(|_| chance(self.laziness)) {
            consumer.client.bootstrap = bootstrap.to_vec();
            spawn_local(async move {
                sleep(millis(0, 200)).await;
                consumer.work().await
            });
        }
    }

    pub async fn idle(&self) {
        for producer in &self.producers {
            drop(producer.lock().await);
        }
        for transactor in &self.transactors {
            drop(transactor.lock().await);
        }
        for consumer in &self.consumers {
            drop(consumer.lock().await);
        }
    }

    /// See [`Consumer::work`].
    pub async fn catch_up(&self, reader: Reader, bootstrap: &[String]) -> Answered<bool> {
        let mut consumer = self.consumers[reader as usize].lock().await;
        consumer.client.bootstrap = bootstrap.to_vec();
        consumer.work().await
    }
}
