//! The memory for the records of answers that clients have not taken yet.
//!
//! Answers get smaller as it fills. If a fetch must wait nevertheless, the connections that have
//! stopped reading end. Invariant: a fetch waits only while it holds none of this memory.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::system::watch;

#[derive(Clone)]
pub struct Memory(watch::Sender<State>);

struct State {
    free: usize,
    /// The bytes that each waiting fetch needs, in the order of their arrival.
    waiting: BTreeMap<u64, usize>,
}

/// A part of the [`Memory`]. Dropping it gives the part back.
pub struct Lease {
    memory: Memory,
    bytes: usize,
}

/// A place among the waiting fetches.
struct Waiting<'a>(&'a Memory, u64);

impl Memory {
    pub fn new(bytes: usize) -> Memory {
        Memory(watch::Sender::new(State { free: bytes, waiting: BTreeMap::new() }))
    }

    pub fn free(&self) -> usize {
        self.0.borrow().free
    }

    /// Only waiting fetches, and those who give way to them, need to hear of a change.
    fn change<T: Default>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut result = T::default();
        self.0.send_if_modified(|state| {
            result = change(state);
            !state.waiting.is_empty()
        });
        result
    }

    /// Takes `bytes` if they are free.
    fn take_if(&self, bytes: usize, has_turn: impl FnOnce(&State) -> bool) -> bool {
        let mut is_taken = false;
        self.0.send_if_modified(|state| {
            is_taken = bytes <= state.free && has_turn(state);
            state.free -= if is_taken { bytes } else { 0 };
            false
        });
        is_taken
    }

    /// A lease that can grow.
    pub fn nothing(&self) -> Lease {
        Lease { memory: self.clone(), bytes: 0 }
    }

    /// Waits for `bytes`. The newest fetch that fits goes first: a client that has stopped sends no
    /// new fetch, so no number of them can stand in the way.
    pub async fn take(&self, bytes: usize) -> Lease {
        let lease = || Lease { memory: self.clone(), bytes };
        if self.take_if(bytes, |_| true) {
            return lease();
        }
        let mut changes = self.0.subscribe();
        let place = self.change(|state| {
            let place = state.waiting.last_key_value().map_or(0, |(last, _)| last + 1);
            state.waiting.insert(place, bytes);
            place
        });
        let _waiting = Waiting(self, place);
        let has_turn = |state: &State| state.waiting.range(place + 1..).all(|(_, newer)| *newer > state.free);
        while !self.take_if(bytes, has_turn) {
            let _ = changes.changed().await;
        }
        lease()
    }

    /// Returns when a fetch waits for memory.
    pub async fn needed(&self) {
        let _ = self.0.subscribe().wait_for(|state| !state.waiting.is_empty()).await;
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.change(|state| state.waiting.remove(&self.1));
    }
}

impl Lease {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Changes nothing and returns `false` if too little memory is free.
    pub fn resize(&mut self, bytes: usize) -> bool {
        match bytes.checked_sub(self.bytes) {
            Some(0) => {}
            Some(more) if self.memory.take_if(more, |_| true) => {}
            Some(_) => return false,
            None => self.memory.change(|state| state.free += self.bytes - bytes),
        }
        self.bytes = bytes;
        true
    }

    /// An empty chunk of an answer. The lease ends with it.
    pub fn into_chunk(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for Lease {
    fn as_ref(&self) -> &[u8] {
        &[]
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn the_newest_fetch_that_fits_gets_the_memory() {
        let memory = Memory::new(10);
        let (held, mut rest) = (memory.take(6).now_or_never().unwrap().into_chunk(), memory.nothing());
        assert_eq!([5, 4, 2].map(|bytes| rest.resize(bytes)), [false, true, true]);
        assert!(memory.needed().now_or_never().is_none());
        let mut fetches = [5, 5, 9].map(|bytes| Box::pin(memory.take(bytes)));
        let mut poll = || fetches.each_mut().map(|fetch| fetch.now_or_never());
        assert_eq!(poll().map(|lease| lease.is_some()), [false; 3]);
        assert!(memory.needed().now_or_never().is_some());
        // A small one does not queue behind them.
        assert!(memory.take(2).now_or_never().is_some());
        drop(held);
        let leases = poll();
        assert_eq!((leases.each_ref().map(Option::is_some), memory.free()), ([false, true, false], 3));
        drop((fetches, leases));
        assert_eq!((memory.needed().now_or_never(), memory.free()), (None, 8));
    }
}
