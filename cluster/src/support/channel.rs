//! The channels inside openraft: those of tokio, with each message in a box.
//!
//! Even an empty channel keeps room for 32 or 64 messages. openraft's are large, and each log has
//! several channels. Invariant: apart from the box, every call behaves as that of tokio.

use std::ops::RangeInclusive;

use futures_util::FutureExt;
use openraft::async_runtime::{Mpsc, MpscReceiver, MpscSender, MpscWeakSender, SendError, TryRecvError};
use tokio::sync::{Semaphore, mpsc};

pub(crate) struct BoxedChannel;
pub(crate) struct Sender<T>(mpsc::Sender<Box<T>>);
pub(crate) struct WeakSender<T>(mpsc::WeakSender<Box<T>>);
pub(crate) struct Receiver<T>(mpsc::Receiver<Box<T>>);

impl Mpsc for BoxedChannel {
    type Sender<T: Send> = Sender<T>;
    type Receiver<T: Send> = Receiver<T>;
    type WeakSender<T: Send> = WeakSender<T>;

    fn channel<T: Send>(buffer: usize) -> (Sender<T>, Receiver<T>) {
        let (sender, receiver) = mpsc::channel(buffer);
        (Sender(sender), Receiver(receiver))
    }

    fn buffer_size_range() -> RangeInclusive<usize> {
        1..=Semaphore::MAX_PERMITS
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Sender(self.0.clone())
    }
}

impl<T> Clone for WeakSender<T> {
    fn clone(&self) -> Self {
        WeakSender(self.0.clone())
    }
}

impl<T: Send> MpscSender<BoxedChannel, T> for Sender<T> {
    fn send(&self, message: T) -> impl Future<Output = Result<(), SendError<T>>> + Send {
        self.0.send(Box::new(message)).map(|sent| sent.map_err(|error| SendError(*error.0)))
    }

    fn downgrade(&self) -> WeakSender<T> {
        WeakSender(self.0.downgrade())
    }
}

impl<T: Send> MpscWeakSender<BoxedChannel, T> for WeakSender<T> {
    fn upgrade(&self) -> Option<Sender<T>> {
        self.0.upgrade().map(Sender)
    }
}

impl<T: Send> MpscReceiver<T> for Receiver<T> {
    fn recv(&mut self) -> impl Future<Output = Option<T>> + Send {
        self.0.recv().map(|message| message.map(|message| *message))
    }

    fn try_recv(&mut self) -> Result<T, TryRecvError> {
        self.0.try_recv().map(|message| *message).map_err(|error| match error {
            mpsc::error::TryRecvError::Empty => TryRecvError::Empty,
            mpsc::error::TryRecvError::Disconnected => TryRecvError::Disconnected,
        })
    }
}
