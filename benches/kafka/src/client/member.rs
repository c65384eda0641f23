//! A member of a group with the `consumer` protocol. It takes and gives up partitions at once, and reads nothing.
//!
//! Its request has only the flexible encoding, so this file has the few parts of that.

use std::time::{Duration, Instant};

use anyhow::Result;

use super::wire::{Api, Connection, Reader, Writer};

const CONSUMER_GROUP_HEARTBEAT: Api = (68, 1);
const NULL: i8 = 0;
const NO_TAGS: i8 = 0;
const LEAVING: i32 = -1;

pub struct Member {
    id: String,
    pub epoch: i32,
    pub partitions: Vec<i32>,
    topic_id: Vec<u8>,
    /// Whether it has partitions of which it has not told the coordinator.
    pub has_news: bool,
    pub next_heartbeat: Instant,
}

fn write_length(out: &mut Writer, length: usize) -> &mut Writer {
    let mut rest = length + 1;
    while rest >= 0x80 {
        out.0.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.i8(rest as i8)
}

fn write_text(out: &mut Writer, text: &str) {
    write_length(out, text.len()).0.extend_from_slice(text.as_bytes());
}

/// Null counts as empty.
fn read_length(input: &mut Reader) -> Result<usize> {
    let mut length = 0;
    for shift in (0..).step_by(7) {
        let byte = input.i8()?;
        length |= (byte as usize & 0x7f) << shift;
        if byte >= 0 {
            break;
        }
    }
    Ok(length.saturating_sub(1))
}

impl Member {
    pub fn new(id: String, first_heartbeat: Instant) -> Member {
        let partitions = Vec::new();
        Member {
            id,
            epoch: 0,
            partitions,
            topic_id: Vec::new(),
            has_news: true,
            next_heartbeat: first_heartbeat,
        }
    }

    pub fn leave(mut self, connection: &mut Connection, topic: &str) -> Result<()> {
        self.epoch = LEAVING;
        self.heartbeat(connection, topic)
    }

    /// The group has the name of its topic.
    pub fn heartbeat(&mut self, connection: &mut Connection, topic: &str) -> Result<()> {
        let mut answer = connection.ask(self.request(topic))?;
        let _tags = answer.i8()?;
        let _throttle = answer.i32()?;
        answer.success("ConsumerGroupHeartbeat")?;
        for _message_and_member in 0..2 {
            let length = read_length(&mut answer)?;
            answer.take(length)?;
        }
        self.epoch = answer.i32()?;
        let interval = Duration::from_millis(answer.count()? as u64);
        let before = self.partitions.clone();
        if answer.i8()? >= 0 {
            self.read_assignment(&mut answer)?;
        }
        // As real clients do, it confirms a change at once.
        self.has_news = self.partitions != before;
        self.next_heartbeat = Instant::now() + if self.has_news { Duration::ZERO } else { interval };
        Ok(())
    }

    fn request(&self, topic: &str) -> Writer {
        let mut out = Writer::request(CONSUMER_GROUP_HEARTBEAT);
        out.i8(NO_TAGS);
        write_text(&mut out, topic);
        write_text(&mut out, &self.id);
        // The nulls are the instance and the rack.
        out.i32(self.epoch).i8(NULL).i8(NULL);
        if self.epoch == 0 {
            write_text(write_length(out.i32(300_000), 1), topic);
        } else {
            out.i32(-1).i8(NULL);
        }
        // These are the pattern and the assignor.
        out.i8(NULL).i8(NULL);
        if !self.has_news {
            out.i8(NULL);
        } else if self.partitions.is_empty() {
            write_length(&mut out, 0);
        } else {
            write_length(&mut out, 1).0.extend_from_slice(&self.topic_id);
            write_length(&mut out, self.partitions.len());
            for partition in &self.partitions {
                out.i32(*partition);
            }
            out.i8(NO_TAGS);
        }
        out.i8(NO_TAGS);
        out
    }

    fn read_assignment(&mut self, answer: &mut Reader) -> Result<()> {
        self.partitions.clear();
        if read_length(answer)? > 0 {
            self.topic_id = answer.take(16)?.to_vec();
            for _ in 0..read_length(answer)? {
                self.partitions.push(answer.i32()?);
            }
        }
        self.partitions.sort_unstable();
        Ok(())
    }
}
