//! A queue that several processes share. Each call goes to the owner, which can be this process.
//!
//! [`sharing`](crate::sharing) has the protocol. Invariant: the [`Member`] learns of each answer before the next
//! greeting, even if its caller has not woken yet, or is gone.

mod greeting;
mod known_settings;
mod member;
mod messages;
mod service;
mod unsynced;
pub(super) mod visit;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::claim::{Answer, Lender};
use super::open::check_directory;
use super::options::QueueOptions;
use super::request::{Command, Held, Request, Return};
use super::settings::Settings;
use crate::disk::Disk;
use crate::error::{Error, Result};
use crate::format::fields::Decoder;
use crate::sharing::{Call, Client, Lane, Link, Mode, Repeat, Wait, now};
use crate::support::sync::lock;
use member::Member;
use messages::{Message, decode_reply, decode_stamp, decoder_for};

pub(super) struct Shared {
    client: Client<Member>,
}

impl Shared {
    pub(super) fn open(options: QueueOptions, directory: &Path) -> Result<Shared> {
        check_directory(&options, directory)?;
        let configure = prompt(&Message::Configure(options.given()));
        let client = Client::new(options.log.clone(), directory, Member::new(options))?;
        now(client.link()?.ask(configure, Mode::Blocking, decode_reply))?;
        Ok(Shared { client })
    }

    pub(super) fn directory(&self) -> &Path {
        &self.client.directory
    }

    pub(super) fn disk(&self) -> Result<Arc<dyn Disk>> {
        Ok(self.client.link()?.role.options.log.disk.clone())
    }

    pub(super) async fn call(
        &self,
        mut command: Command<'_>,
        timeout: Duration,
        mode: Mode,
    ) -> Result<Answer> {
        let link = self.client.link()?;
        if matches!(command, Command::Push(_) | Command::Request(Request::Take(_))) {
            self.report_loss(&link)?;
        }
        // The job must end, so the take that follows reports the loss.
        if let Command::Request(Request::AckAndTake(held)) = command
            && lock(&link.role.unsynced).has_loss_for_call()
        {
            command = Request::Ack(vec![held]).into();
        }
        let is_sync = matches!(command, Command::Request(Request::Sync));
        let mut ending = Vec::new();
        match &mut command {
            // Only the owner knows the size. These limits keep the frame within its own.
            Command::Push(push) => Settings::default().check_sizes(&push.jobs)?,
            Command::Request(request) => ending = link.role.prepare(request),
        }
        let decode = decoder_for(&command);
        let lender = link.clone();
        // The caller may wake only after the next greeting, which must name exactly the jobs that it has.
        let receive = move |bytes: &[u8]| {
            lender.role.forget(&ending);
            let fields = &mut Decoder(bytes);
            let reply = decode(fields)?;
            let stamp = lender.role.options.interval().and_then(|_| decode_stamp(&reply, fields));
            lender.role.remember(reply.jobs(), stamp);
            if is_sync {
                lock(&lender.role.unsynced).note_sync();
            }
            Some(Answer::new(reply, lender))
        };
        let wait = Wait { timeout, is_stoppable: !matches!(command, Command::Push(_)) };
        let mut call = prompt(&Message::Command(command));
        call.wait = wait;
        Ok(link.call(call, mode, receive).await?.unwrap_or(Answer::NOTHING))
    }

    fn report_loss(&self, link: &Link<Member>) -> Result<()> {
        let Some(why) = lock(&link.role.unsynced).report_to_call().map(str::to_string) else { return Ok(()) };
        // A deleted queue has a better error.
        link.check_presence()?;
        Err(Error::lost_calls(self.directory(), &format!("{why}. This call has not run")))
    }

    pub(super) async fn sync(&self, mode: Mode) -> Result<()> {
        let link = self.client.link()?;
        let reported = lock(&link.role.unsynced).begin_sync();
        self.call(Request::Sync.into(), Duration::ZERO, mode).await?;
        let mut unsynced = lock(&link.role.unsynced);
        unsynced.report_to_sync(reported).map_or(Ok(()), |why| Err(Error::lost_calls(self.directory(), why)))
    }

    pub(super) fn set_may_serve(&self, may_serve: bool) -> Result<()> {
        self.client.link().map(|link| link.set_may_serve(may_serve))
    }

    pub(super) fn ask_to_serve(&self) -> Result<()> {
        self.client.link().map(|link| link.ask_to_serve())
    }

    pub(super) fn check_presence(&self) -> Result<()> {
        self.client.link()?.check_presence()
    }

    pub(super) fn stop(&self) {
        self.client.own_link().iter().for_each(|link| link.stop());
    }

    pub(super) fn close(&self) -> Result<()> {
        let needs_sync = self.client.own_link().is_some_and(|link| lock(&link.role.unsynced).needs_sync());
        let synced = match needs_sync.then(|| now(self.sync(Mode::Blocking))) {
            // An earlier call has closed it.
            None | Some(Err(Error::Closed)) => Ok(()),
            Some(synced) => synced,
        };
        synced.and(self.client.close())
    }
}

/// A call that does not wait.
fn prompt(message: &Message<'_>) -> Call {
    let repeat = match message {
        Message::Command(Command::Push(_)) => Repeat::InSlot(Lane::Waiting),
        Message::Command(Command::Request(Request::Change(_))) => Repeat::InSlot(Lane::Prompt),
        _ => Repeat::Freely,
    };
    Call::new(message.encode(), repeat)
}

impl Lender for Link<Member> {
    fn take_back(self: Arc<Self>, held: Held, how: Return) {
        let member = self.role.clone();
        let call = prompt(&Message::Command(Request::GiveBack(held, how).into()));
        self.send(call, move || member.forget(&[held]));
    }
}
