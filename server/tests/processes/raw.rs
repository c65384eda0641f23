//! A client for what `rskafka` cannot send. It shares no code with the server.

use std::io::{Read, Write};
use std::net::TcpStream;

use crate::server::{PATIENCE, Server, until};

pub struct Raw(pub TcpStream);

pub fn string(text: &str) -> Vec<u8> {
    [&(text.len() as i16).to_be_bytes(), text.as_bytes()].concat()
}

pub fn sized(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as i32).to_be_bytes(), bytes].concat()
}

/// A batch of one record. `numbers` are the producer and the sequence number.
pub fn batch(attributes: i16, time: i64, numbers: (i64, i32), body: &[u8]) -> Vec<u8> {
    let times = [time, time, numbers.0].map(i64::to_be_bytes).concat();
    let numbers = [&[0, 0][..], &numbers.1.to_be_bytes(), &[0, 0, 0, 1]].concat();
    let covered = [&attributes.to_be_bytes()[..], &[0; 4], &times, &numbers, body].concat();
    let counted = [&[0, 0, 0, 0, 2][..], &crc32c::crc32c(&covered).to_be_bytes(), &covered].concat();
    [vec![0; 8], sized(&counted)].concat()
}

/// An array with one topic, which has the partition 0 and then `rest`.
fn partition(topic: &str, rest: &[u8]) -> Vec<u8> {
    [&[0, 0, 0, 1][..], &string(topic), &[0, 0, 0, 1, 0, 0, 0, 0], rest].concat()
}

/// The error code of the one partition in an answer, and the number after it.
fn outcome(topic: &str, answer: &[u8]) -> (i16, i64) {
    let rest = &answer[partition(topic, &[]).len()..];
    (i16::from_be_bytes([rest[0], rest[1]]), rest[2..].first_chunk().map_or(0, |it| i64::from_be_bytes(*it)))
}

impl Raw {
    pub fn to(server: &Server) -> Raw {
        let socket = TcpStream::connect(&server.address).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        Raw(socket)
    }

    pub fn send(&mut self, key: i16, version: i16, body: &[u8]) {
        self.send_as("", key, version, body);
    }

    pub fn send_as(&mut self, client: &str, key: i16, version: i16, body: &[u8]) {
        let request =
            [&key.to_be_bytes()[..], &version.to_be_bytes(), &[0; 4], &string(client), body].concat();
        let _ = self.0.write_all(&sized(&request));
    }

    /// The answer without its header. `None` if the server has closed the connection.
    pub fn receive(&mut self) -> Option<Vec<u8>> {
        let mut head = [0; 8];
        if let Err(error) = self.0.read_exact(&mut head) {
            assert_ne!(
                error.kind(),
                std::io::ErrorKind::WouldBlock,
                "the server neither answers nor hangs up"
            );
            return None;
        }
        let mut answer = vec![0; u32::from_be_bytes(*head.first_chunk().unwrap()) as usize - 4];
        self.0.read_exact(&mut answer).ok().map(|()| answer)
    }

    pub fn call(&mut self, key: i16, version: i16, body: &[u8]) -> Option<Vec<u8>> {
        self.send(key, version, body);
        self.receive()
    }

    /// Sends one record of producer 7, with this sequence number.
    pub fn send_batch(&mut self, topic: &str, acks: i16, sequence: i32) {
        let batch = sized(&batch(0, 0, (7, sequence), &[14, 0, 0, 0, 1, 2, sequence as u8, 0]));
        self.send(
            0,
            3,
            &[&[0xff, 0xff][..], &acks.to_be_bytes(), &[0; 4], &partition(topic, &batch)].concat(),
        );
    }

    /// The code and the offset.
    pub fn produced(&mut self, topic: &str) -> (i16, i64) {
        outcome(topic, &self.receive().unwrap())
    }

    pub fn produce(&mut self, topic: &str, sequence: i32) -> (i16, i64) {
        self.send_batch(topic, -1, sequence);
        self.produced(topic)
    }

    /// `None` if the server has closed the connection.
    pub fn try_produce(&mut self, topic: &str, sequence: i32) -> Option<(i16, i64)> {
        self.send_batch(topic, -1, sequence);
        Some(outcome(topic, &self.receive()?))
    }

    /// Commits for the group `g`, without being a member.
    pub fn send_commit(&mut self, topic: &str, offset: i64) {
        let commit = partition(topic, &[&offset.to_be_bytes()[..], &string("")].concat());
        self.send(8, 2, &[&string("g")[..], &[0xff; 4], &string(""), &[0; 8], &commit].concat());
    }

    pub fn commit(&mut self, topic: &str, offset: i64) -> i16 {
        self.send_commit(topic, offset);
        outcome(topic, &self.receive().unwrap()).0
    }

    pub fn committed(&mut self, topic: &str) -> Option<i64> {
        let answer = self.call(9, 1, &[string("g"), partition(topic, &[])].concat())?;
        let offset = answer[partition(topic, &[]).len()..].first_chunk().copied().map(i64::from_be_bytes);
        offset.filter(|_| answer.ends_with(&[0, 0]))
    }
}

/// Repeats `attempt` on each server until one succeeds. Returns its index too.
pub fn on_any<T>(servers: &[Server], mut attempt: impl FnMut(&mut Raw) -> Option<T>) -> (usize, T) {
    until("a server succeeds", || {
        let running = servers.iter().enumerate().filter(|(_, it)| TcpStream::connect(&it.address).is_ok());
        running.into_iter().find_map(|(index, server)| Some((index, attempt(&mut Raw::to(server))?)))
    })
}
