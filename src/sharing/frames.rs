//! The frames between a client and the owner: a length, a kind, and fields. All functions are pure.
//!
//! Invariants: a frame keeps its form in all later versions. Nobody sends one that the agreed version lacks.

use std::sync::Arc;

use super::chunks::SharedFrame;
use crate::format::fields::{Decoder, Encoder};

/// The version of the protocol that this release speaks.
pub(super) const VERSION: u32 = 2;
/// How an owner refuses a lower version. Release 0.1.9 knows these words, and then greets with version 2.
pub(super) const TOO_OLD: Frame<'_> =
    Frame::Refusal("it has a newer format than this release can read. Upgrade Stonelog in this program");
/// A client asks the owner to hand over. No call has this number.
pub(super) const WANTS_TO_SERVE: Frame<'_> = Frame::EndWait(u64::MAX - 1);
/// The owner hands over on request, so only a client that wants to serve should try.
pub(super) const GIVE_WAY: Frame<'_> = Frame::Nothing(u64::MAX - 1);
/// The owner has calls of this client that take long. Like any answer, it shows that the owner is not frozen.
pub(super) const STILL_WORKING: Frame<'_> = Frame::Nothing(u64::MAX - 2);
const MAGIC: [u8; 8] = *b"STONESHR";
/// Enough to name 100,000 running jobs.
pub(super) const MOST_HELLO_BYTES: usize = 4 << 20;
/// Enough for the largest batch of a log.
pub(super) const MOST_FRAME_BYTES: usize = 513 << 20;
/// A client can have this many unanswered calls that must take effect only once.
pub(super) const SLOTS: u8 = 32;

/// A set of slots, with a bit for each.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Slots(u32);

impl Slots {
    pub(super) fn with(self, slot: u8) -> Slots {
        Slots(self.0 | 1 << slot)
    }

    pub(super) fn count(self) -> u32 {
        self.0.count_ones()
    }

    pub(crate) fn others(self) -> impl Iterator<Item = u8> {
        (0..SLOTS).filter(move |slot| self.0 >> slot & 1 == 0)
    }
}

/// Each lone number is that of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Frame<'a> {
    // From a client.
    Hello { version: u32, role: &'a str, client: u32, greeting: &'a [u8] },
    Call { number: u64, slot: u8, is_repeat: bool, may_wait: bool, body: &'a [u8] },
    EndWait(u64),
    // The client needs no receipt of any other slot.
    InUse(Slots),
    // From the owner.
    Welcome { version: u32 },
    Refusal(&'a str),
    Answer(u64, &'a [u8]),
    Failure(u64, &'a [u8]),
    Nothing(u64),
    Waiting(u64),
    Warning(&'a str),
    Goodbye,
    Settings(&'a [u8]),
    // Why the owner's log has failed. The unanswered calls may have run.
    Stopping(&'a str),
}

/// A [`Frame::Call`] that is built around its body, so that a large body is never copied.
pub(super) struct CallFrame(SharedFrame);

impl CallFrame {
    const HEAD_BYTES: usize = 20;

    pub(super) fn new(mut body: Vec<u8>) -> CallFrame {
        body.reserve_exact(Self::HEAD_BYTES);
        body.splice(..0, [0; Self::HEAD_BYTES]);
        CallFrame(Arc::new(body))
    }

    /// The bytes of the frame with these fields.
    pub(super) fn encode(&mut self, number: u64, slot: u8, is_repeat: bool, may_wait: bool) -> &SharedFrame {
        let frame = Arc::make_mut(&mut self.0);
        let mut head = Encoder(Vec::with_capacity(Self::HEAD_BYTES));
        head.length(frame.len() - size_of::<u32>());
        put_call(&mut head, number, slot, is_repeat, may_wait).length(frame.len() - Self::HEAD_BYTES);
        debug_assert_eq!(head.0.len(), Self::HEAD_BYTES);
        frame.splice(..Self::HEAD_BYTES, head.0);
        &self.0
    }
}

/// The fields of a call before its body.
fn put_call(out: &mut Encoder, number: u64, slot: u8, is_repeat: bool, may_wait: bool) -> &mut Encoder {
    out.u8(2).u64(number).u8(slot).flag(is_repeat).flag(may_wait)
}

/// Ends the body of a call with a list. The body then takes no more memory than its frame needs.
pub(crate) fn put_records<'a>(out: &'a mut Encoder, records: &[impl AsRef<[u8]>]) -> &'a mut Encoder {
    let bytes: usize = records.iter().map(|record| size_of::<u32>() + record.as_ref().len()).sum();
    out.0.reserve_exact(CallFrame::HEAD_BYTES + size_of::<u32>() + bytes);
    out.list(records, |out, record| out.bytes(record.as_ref()))
}

impl<'a> Frame<'a> {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Encoder(Vec::with_capacity(256));
        out.u32(0);
        match *self {
            Frame::Hello { version, role, client, greeting } => {
                out.u8(1).raw(&MAGIC).u32(version).text(role).u32(client).bytes(greeting)
            }
            Frame::Call { number, slot, is_repeat, may_wait, body } => {
                put_call(&mut out, number, slot, is_repeat, may_wait).bytes(body)
            }
            Frame::EndWait(number) => out.u8(3).u64(number),
            Frame::Refusal(why) => out.u8(5).text(why),
            Frame::Answer(number, body) => out.u8(6).u64(number).bytes(body),
            Frame::Failure(number, error) => out.u8(7).u64(number).bytes(error),
            Frame::Nothing(number) => out.u8(8).u64(number),
            Frame::Waiting(number) => out.u8(9).u64(number),
            Frame::Warning(text) => out.u8(10).text(text),
            Frame::Goodbye => out.u8(11),
            Frame::Welcome { version } => out.u8(12).u32(version),
            Frame::InUse(slots) => out.u8(13).u32(slots.0),
            Frame::Settings(settings) => out.u8(14).bytes(settings),
            Frame::Stopping(why) => out.u8(15).text(why),
        };
        if let Some((length, rest)) = out.0.split_first_chunk_mut() {
            *length = u32::try_from(rest.len()).unwrap_or(u32::MAX).to_le_bytes();
        }
        out.0
    }

    /// `bytes` are those after the length.
    pub(super) fn decode(bytes: &'a [u8]) -> Option<Frame<'a>> {
        let mut it = Decoder(bytes);
        let frame = match it.u8()? {
            1 if it.array()? == MAGIC => Frame::Hello {
                version: it.u32()?,
                role: it.text()?,
                client: it.u32()?,
                greeting: it.bytes()?,
            },
            2 => Frame::Call {
                number: it.u64()?,
                slot: it.u8().filter(|slot| *slot < SLOTS)?,
                is_repeat: it.flag()?,
                may_wait: it.flag()?,
                body: it.bytes()?,
            },
            3 => Frame::EndWait(it.u64()?),
            5 => Frame::Refusal(it.text()?),
            6 => Frame::Answer(it.u64()?, it.bytes()?),
            7 => Frame::Failure(it.u64()?, it.bytes()?),
            8 => Frame::Nothing(it.u64()?),
            9 => Frame::Waiting(it.u64()?),
            10 => Frame::Warning(it.text()?),
            11 => Frame::Goodbye,
            12 => Frame::Welcome { version: it.u32().filter(|version| *version == VERSION)? },
            13 => Frame::InUse(Slots(it.u32()?)),
            14 => Frame::Settings(it.bytes()?),
            15 => Frame::Stopping(it.text()?),
            _ => return None,
        };
        it.0.is_empty().then_some(frame)
    }
}
