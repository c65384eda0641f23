//! Reads the whole cluster as a client, once the faults have rested, and lets the model judge it.
//!
//! Invariant: a wrong record fails the run at once. What is only late gets more time, up to a limit.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use tokio::time::sleep;

use super::losses::unwrapped;
use super::model::Reader;
use super::model::transactions::Place;
use super::{Verdict, Violation, violation};
use crate::protocol::codes::Code;
use crate::tests::archive::health;
use crate::tests::clients::admin::{Cleanup, GUEST, RETENTION_BYTES};
use crate::tests::clients::connection::{Client, Content, Partition};
use crate::tests::clients::producer::Producer;
use crate::tests::clients::transactor::NAMES;
use crate::tests::dice::{chance, pick};
use crate::tests::steps::{faults, members};
use crate::tests::world::{Ended, SEGMENT_BYTES, SPARE, World, address, seconds};
use crate::tests::{disks, operator};

/// The seconds within which a partition with a majority must follow a change that was not answered.
const SETTLING: u64 = 25;
/// The seconds within which it usually compacts or expires a record.
const CLEANING: u64 = 3;
/// The seconds for which the audit then keeps looking.
const SLOW_CLEANING: u64 = 6;
const ATTEMPTS: usize = 5;

enum Failure {
    Final(Violation),
    /// It counts if it lasts.
    Late(Violation),
}

impl From<Violation> for Failure {
    fn from(violation: Violation) -> Failure {
        Failure::Final(violation)
    }
}

type Attempt<T = ()> = Result<T, Failure>;

fn late(invariant: u8, why: String) -> Failure {
    Failure::Late(Violation { invariant, why })
}

fn refused(what: &str) -> impl Fn(Code) -> Failure {
    move |code| late(5, format!("{what} gets error {code}"))
}

async fn eventually<T>(world: &mut World, attempt: impl AsyncFn(&mut World) -> Attempt<T>) -> Verdict<T> {
    for _ in 1..ATTEMPTS {
        match attempt(world).await {
            Ok(value) => return Ok(value),
            Err(Failure::Final(violation)) => return Err(violation),
            Err(Failure::Late(violation)) => world.history.note(format!("not yet: {}", violation.why)),
        }
        sleep(seconds(3)).await;
    }
    attempt(world).await.map_err(|(Failure::Final(violation) | Failure::Late(violation))| violation)
}

/// Ends the faults, lets the operator follow the advice, and checks everything.
pub async fn after_healing(world: &mut World) -> Verdict {
    world.history.note("the faults end, and the operator reads the status");
    faults::end(world);
    health::give_time_to_notice(world).await?;
    eventually(world, async |world| {
        operator::heal(world).await?;
        world.traffic.idle().await;
        sleep(seconds(if std::mem::take(&mut world.is_unsettled) { SETTLING } else { 1 })).await;
        let (mut client, _) = (world.client(), world.warnings());
        let probed = probe_all(world, &mut client).await?;
        require_all(&probed)?;
        let_clean(world).await;
        let published = published(world, &mut client).await?;
        for reader in [Reader::Alone, Reader::Group] {
            catch_up(world, reader).await?;
        }
        read_all(world, &mut client, &probed).await?;
        // The reads may have shown a commit, whose records were in a topic that is gone.
        let listed: Vec<Partition> = probed.iter().map(|probed| probed.partition.clone()).collect();
        world.model.borrow_mut().judge_list(&listed)?;
        world.model.borrow().judge_transactions(&published)?;
        [Reader::Alone, Reader::Group]
            .into_iter()
            .try_for_each(|reader| world.model.borrow().judge_reader(reader))?;
        members::judge_rest(world, &listed).await.map_err(Failure::Late)?;
        check_leftovers(world, &probed)?;
        check_backup(world).await?;
        if let Some(line) = world.warnings().lines().next() {
            return Err(late(6, format!("a healthy cluster warns: {line}")));
        }
        // This comes last, because a node warns when it refuses the guest.
        check_rules(world, &mut client).await
    })
    .await?;
    health::check_newest_moment(world).await?;
    world.model.borrow_mut().close_recoveries();
    world.is_judged = true;
    world.is_disturbed = false;
    Ok(())
}

/// Leaves stopped nodes stopped. Checks `status`, and the partitions that have a majority. Returns whether
/// any node could be asked.
pub async fn at_rest(world: &mut World) -> Verdict<bool> {
    world.history.note("the faults rest");
    faults::end(world);
    world.traffic.idle().await;
    sleep(seconds(if world.is_unsettled { SETTLING } else { 4 })).await;
    eventually(world, async |world| {
        let contact = pick(&world.contacts()).filter(|contact| world.machines[*contact].is_staying_member());
        let Some(contact) = contact else { return Ok(false) };
        let status = world.status(contact).await.output;
        let told = Told::of(&status);
        // The names of the cluster's own logs begin with "the".
        if told.0.is_empty() && status.contains("refused") || told.is_hurt("the ") {
            return Ok(false);
        }
        let mut client = Client::new(vec![address(contact)]);
        let mut probed = match probe_all(world, &mut client).await {
            Err(Failure::Late(_)) if told.is_stopped("the ") => return Ok(true),
            probed => probed?,
        };
        // Without an operator, damage may keep a partition from being written, read or cleaned.
        probed.retain(|probed| !told.is_hurt(&probed.partition.name()));
        if !told.names("no leader", "the ") {
            compare_with_status(&probed, &told)?;
        }
        let_clean(world).await;
        read_all(world, &mut client, &probed).await?;
        Ok(true)
    })
    .await
}

/// The titles of the problems that `status` has printed.
#[derive(Debug)]
struct Told(Vec<String>);

impl Told {
    fn of(status: &str) -> Told {
        let problems = operator::problems(status);
        Told(problems.iter().filter_map(|problem| problem.lines().next()).map(String::from).collect())
    }

    fn names(&self, words: &str, log: &str) -> bool {
        self.0.iter().any(|title| title.contains(words) && title.contains(log))
    }

    fn is_stopped(&self, log: &str) -> bool {
        self.names("no majority", "Node") || self.names("no majority", log) || self.names("no leader", log)
    }

    fn is_hurt(&self, log: &str) -> bool {
        ["damaged", "fenced", "healing"].iter().any(|words| self.names(words, log))
    }
}

fn compare_with_status(probed: &[Probed], told: &Told) -> Attempt {
    for Probed { partition, is_writable, .. } in probed {
        if *is_writable == told.is_stopped(&partition.name()) {
            let does = if *is_writable { "takes" } else { "takes no" };
            return Err(late(
                6,
                format!("{} {does} records, but status says {:?}", partition.name(), told.0),
            ));
        }
    }
    Ok(())
}

/// Checks the cluster on the spare machine. Its commands have succeeded, so it must serve everything.
pub async fn of_trial(world: &mut World) -> Verdict {
    sleep(seconds(1)).await;
    eventually(world, async |world| {
        let mut client = Client::new(vec![address(SPARE)]);
        let probed = probe_all(world, &mut client).await?;
        require_all(&probed)?;
        wait_for_cleaning(world, || ()).await;
        let published = published(world, &mut client).await?;
        read_all(world, &mut client, &probed).await?;
        // The last partition can show a commit whose records the first one lacks.
        if !world.archive.flags.is_empty() {
            read_all(world, &mut client, &probed).await?;
        }
        world.model.borrow().judge_transactions(&published)?;
        check_rules(world, &mut client).await
    })
    .await
}

/// Waits for the cluster of the run, and watches whether it deletes records too early.
async fn let_clean(world: &World) {
    wait_for_cleaning(world, || world.note_starts()).await;
}

/// This waits even if no topic shows a cleanup any more, because a partition may have missed that.
async fn wait_for_cleaning(world: &World, look: impl Fn()) {
    if !world.model.borrow().has_cleanup() {
        return;
    }
    for _ in 0..CLEANING * 4 {
        sleep(seconds(1) / 4).await;
        look();
    }
}

struct Probed {
    partition: Partition,
    shown: Cleanup,
    is_writable: bool,
}

fn require_all(probed: &[Probed]) -> Attempt {
    let stopped = probed.iter().find(|probed| !probed.is_writable);
    stopped.map_or(Ok(()), |stopped| {
        Err(late(6, format!("{} takes no records in a healthy cluster", stopped.partition.name())))
    })
}

async fn partitions(client: &mut Client) -> Attempt<Vec<Partition>> {
    let known = client.metadata().await.map_err(refused("Metadata"))?;
    if known.is_partial { Err(late(5, "a topic is not ready".to_string())) } else { Ok(known.partitions) }
}

/// Writes one key twice to each partition. What becomes of it shows what the partition really does.
async fn probe_all(world: &World, client: &mut Client) -> Attempt<Vec<Probed>> {
    let (all, mut probes) = (partitions(client).await?, Vec::new());
    world.model.borrow_mut().judge_list(&all)?;
    for partition in all {
        let shown = client.cleanup(&partition.topic).await.map_err(refused("DescribeConfigs"))?;
        world.model.borrow_mut().show(&partition, shown)?;
        probes.push(async move {
            let first = world.model.borrow().count();
            let mut producer = Producer::new('z', Client::new(Vec::new()), world.model.clone());
            let mut is_writable = producer.send(&partition, &[(first, Some(8)); 2]).await.is_ok();
            for key in (0..if shown.by_size && chance(2) { 5 } else { 0 }).map(|key| first * 100 + key) {
                is_writable =
                    is_writable && producer.send(&partition, &[(key, Some(RETENTION_BYTES))]).await.is_ok();
            }
            if !is_writable {
                world.model.borrow_mut().doubt(&partition, first);
            }
            Probed { partition, shown, is_writable }
        });
    }
    Ok(join_all(probes).await)
}

/// Checks that all transactions have ended. Returns the one that has set each offset.
async fn published(world: &World, client: &mut Client) -> Attempt<BTreeMap<Place, Option<usize>>> {
    let mut published = BTreeMap::new();
    if world.model.borrow().transactions.is_empty() {
        return Ok(published);
    }
    let coordinator = client.coordinator(0).await.map_err(refused("FindCoordinator"))?;
    for partition in partitions(client).await? {
        let end = client.offset(&partition, -1).await.map_err(refused("ListOffsets"))?;
        let (_, stable) = client.fetch(&partition, end).await.map_err(refused("Fetch"))?;
        if stable < end {
            return Err(late(9, format!("a transaction hangs at offset {stable} of {}", partition.name())));
        }
        for group in NAMES.into_iter().filter(|_| partition.index == 0) {
            let found = client.committed(&coordinator, &group.to_string(), &partition).await;
            let number = found.map_err(refused("OffsetFetch"))?.metadata.and_then(|text| text.parse().ok());
            number.map_or(Ok(()), |number| world.model.borrow_mut().commit(number, "its offset counts"))?;
            published.insert((group, partition.id, partition.index), number);
        }
    }
    Ok(published)
}

async fn read_all(world: &World, client: &mut Client, probed: &[Probed]) -> Attempt {
    for now in partitions(client).await? {
        let name = now.name();
        let Some(probed) = probed.iter().find(|probed| probed.is_writable && probed.partition.name() == name)
        else {
            continue;
        };
        let mut undone = read(world, client, &now, probed.shown).await?;
        for _ in 0..SLOW_CLEANING {
            if undone.is_some() {
                sleep(seconds(1)).await;
                undone = read(world, client, &now, probed.shown).await?;
            }
        }
        if let Some(what) = undone {
            return Err(late(4, format!("{name} has {what}, but its topic shows {:?}", probed.shown)));
        }
    }
    Ok(())
}

/// Judges the records of a partition. Returns what its cleanup has left undone.
async fn read(
    world: &World,
    client: &mut Client,
    partition: &Partition,
    shown: Cleanup,
) -> Attempt<Option<&'static str>> {
    let name = partition.name();
    let content = client.content(partition).await.map_err(refused(&format!("a read of {name}")))?;
    world.model.borrow_mut().judge(&name, Some(partition.id), &content)?;
    let undone = left_undone(shown, &content, world.model.borrow().uncompacted(&name));
    Ok(undone.filter(|_| content.held.is_none()))
}

fn left_undone(shown: Cleanup, Content { records, .. }: &Content, uncompacted: i64) -> Option<&'static str> {
    let compacted = records.iter().filter(|(offset, _)| *offset >= uncompacted);
    let keys: BTreeSet<_> = compacted.clone().map(|(_, record)| &record.key).collect();
    let bytes: usize = records.iter().flat_map(|(_, record)| &record.value).map(Vec::len).sum();
    match () {
        () if shown.compacts && keys.len() < compacted.count() => Some("a key twice"),
        () if shown.by_age && !records.is_empty() => Some("old records"),
        () if shown.by_size && bytes > RETENTION_BYTES + 2 * SEGMENT_BYTES => Some("too many bytes"),
        () => None,
    }
}

/// The other member of the group stays silent, so this one soon gets all partitions.
async fn catch_up(world: &World, reader: Reader) -> Attempt {
    let mut outcome = Ok(false);
    for _ in 0..10 {
        outcome = world.traffic.catch_up(reader, &world.client().bootstrap).await;
        if outcome == Ok(true) {
            return Ok(());
        }
        sleep(seconds(1)).await;
    }
    Err(late(5, format!("the consumer {reader:?} does not get to the end: {outcome:?}")))
}

async fn check_rules(world: &World, admin: &mut Client) -> Attempt {
    let (mut guest, rules) = (Client::new(Vec::new()), world.model.borrow().rules.keys().cloned().collect());
    (guest.user, guest.known) = (GUEST, admin.known.clone());
    let working = guest.permitted(rules).await.map_err(refused("the guest"))?;
    Ok(world.model.borrow_mut().judge_rules(&working)?)
}

/// The backup of a healthy node succeeds, unless it is the first to read some damage.
async fn check_backup(world: &World) -> Attempt {
    let Some(machine) = pick(&world.running()).filter(|_| !world.is_damaged) else { return Ok(()) };
    let line = format!("stonelogd backup --data /data /check{} --share", world.model.borrow().count());
    match world.run_quietly(machine, &line, seconds(60)).await {
        Ended { code: 0, output } if output.is_empty() || is_about_moves(&output) => Ok(()),
        Ended { output, .. } => {
            Err(late(6, format!("the backup of the healthy node {machine} says: {output}")))
        }
    }
}

fn is_about_moves(output: &str) -> bool {
    let text = unwrapped(output);
    text.starts_with("stonelogd: warning: these logs move, or have just moved")
        && text.ends_with("all nodes again.")
}

/// Each node has files of exactly the partitions whose replica it is.
fn check_leftovers(world: &World, probed: &[Probed]) -> Attempt {
    for machine in world.running() {
        let logs = disks::logs(&world.disk(machine));
        let found: Vec<&str> = logs
            .iter()
            .filter(|log| disks::is_partition(log))
            .filter_map(|log| log.split('~').next())
            .collect();
        let own = probed.iter().filter(|probed| probed.partition.replicas.contains(&(machine as i32)));
        let own: BTreeSet<String> = own.map(|probed| probed.partition.name()).collect();
        if !own.iter().eq(found) {
            return violation(
                5,
                format!("node {machine} has files of {logs:?}, and is a replica of {own:?}"),
            )
            .map_err(Failure::Late);
        }
    }
    Ok(())
}
