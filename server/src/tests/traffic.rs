//! The clients of a run. They live through all its faults and recoveries.
//!
//! Invariant: a client works only in bursts. So the logs also get idle, and waiting costs little.

use std::sync::Arc;

use stonelog_cluster::sim::Stream;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::clients::connection::{Answered, Client};
use super::clients::consumer::Consumer;
use super::clients::producer::Producer;
use super::clients::transactor::Transactor;
use super::dice::{self, chance, millis};
use super::judge::model::{Reader, Shared};

/// A client with its own random numbers.
struct Program<C> {
    client: Arc<Mutex<C>>,
    numbers: Arc<Stream>,
}

impl<C: 'static> Program<C> {
    fn new(seed: u64, name: impl std::fmt::Display, client: C) -> Program<C> {
        Program {
            client: Arc::new(Mutex::new(client)),
            numbers: Arc::new(Stream::new(seed, &format!("client {name}"))),
        }
    }

    /// Begins a burst in the background, unless one is under way. The model learns what the client hears.
    fn burst<F: Future<Output: 'static> + 'static>(&self, work: impl FnOnce(OwnedMutexGuard<C>) -> F) {
        if let Ok(client) = self.client.clone().try_lock_owned() {
            spawn_local(dice::scope(self.numbers.clone(), work(client)));
        }
    }

    async fn idle(&self) {
        drop(self.client.lock().await);
    }
}

pub struct Traffic {
    producers: [Program<Producer>; 2],
    transactors: Vec<Program<Transactor>>,
    consumers: [Program<Consumer>; 3],
}

impl Traffic {
    /// Each letter of `transactors` is the name of one.
    pub fn new(seed: u64, transactors: &str, model: &Shared) -> Traffic {
        let client = || Client::new(Vec::new());
        let producer = |name| Program::new(seed, name, Producer::new(name, client(), model.clone()));
        let transactor = |name| Program::new(seed, name, Transactor::new(name, client(), model.clone()));
        let consumer =
            |(name, reader)| Program::new(seed, name, Consumer::new(reader, client(), model.clone()));
        Traffic {
            producers: ['p', 'q'].map(producer),
            transactors: transactors.chars().map(transactor).collect(),
            consumers: [(0, Reader::Alone), (1, Reader::Group), (2, Reader::Group)].map(consumer),
        }
    }

    /// Lets the idle producers work in the background.
    pub fn produce(&self, bootstrap: &[String]) {
        for program in &self.producers {
            let bootstrap = bootstrap.to_vec();
            program.burst(|mut producer| async move {
                producer.client.bootstrap = bootstrap;
                producer.client.is_lossy = chance(2);
                producer.work().await
            });
        }
        for program in &self.transactors {
            let bootstrap = bootstrap.to_vec();
            program.burst(|mut transactor| async move {
                transactor.client.bootstrap = bootstrap;
                transactor.client.is_lossy = chance(3);
                transactor.work().await
            });
        }
    }

    /// Lets one in `one_in` idle consumers work in the background.
    pub fn consume(&self, bootstrap: &[String], one_in: usize) {
        for program in self.consumers.iter().filter(|_| chance(one_in)) {
            let bootstrap = bootstrap.to_vec();
            program.burst(|mut consumer| async move {
                consumer.client.bootstrap = bootstrap;
                sleep(millis(0, 200)).await;
                consumer.work().await
            });
        }
    }

    pub async fn idle(&self) {
        for producer in &self.producers {
            producer.idle().await;
        }
        for transactor in &self.transactors {
            transactor.idle().await;
        }
        for consumer in &self.consumers {
            consumer.idle().await;
        }
    }

    /// See [`Consumer::work`].
    pub async fn catch_up(&self, reader: Reader, bootstrap: &[String]) -> Answered<bool> {
        let mut consumer = self.consumers[reader as usize].client.lock().await;
        consumer.client.bootstrap = bootstrap.to_vec();
        consumer.work().await
    }
}
