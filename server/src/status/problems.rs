//! Says what is wrong with the cluster, and what helps. `status` and the page only show it. All is pure.
//!
//! Invariant: only the topics that the viewer may see are named or counted. A command that can lose
//! data comes after the harmless step, and says when it is right.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use serde::Serialize;
use stonelog::internals::names::shell;
use stonelog_cluster::kafka::{AbsentJournal, NodeReport, is_dispute};

use super::partitions::{Partition, State};
use super::snapshot::{Member, Snapshot};
use super::vitals::Vitals;
use super::vitals::shortages::{self, Shortage};
use super::{Length, nodes};
use crate::archive::{Standing, text};
use crate::security::rights::{Operation, Resource, Rights};
use crate::support::system::{Rule, broken};
use crate::transactions::stored::Target;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    Failure,
    Warning,
    Note,
}

#[derive(Serialize)]
pub struct Step {
    pub words: String,
    pub command: Option<String>,
}

/// A partition, or a log that is none.
#[derive(Clone, Copy, Serialize)]
pub struct Place<'a> {
    name: &'a str,
    partition: Option<usize>,
    #[serde(skip)]
    state: &'a Partition,
}

impl fmt::Display for Place<'_> {
    fn fmt(&self, out: &mut fmt::Formatter) -> fmt::Result {
        out.write_str(self.name)?;
        self.partition.map_or(Ok(()), |index| write!(out, "-{index}"))
    }
}

#[derive(Serialize)]
pub struct Problem<'a> {
    pub severity: Severity,
    pub title: String,
    pub cause: Option<String>,
    pub places: Vec<Place<'a>>,
    /// The number of places that are left out.
    pub more: usize,
    pub steps: Vec<Step>,
    #[serde(skip)]
    last_resort: Option<NewCluster>,
    #[serde(skip)]
    forbids_restart: bool,
}

/// The advice to begin a new cluster.
#[derive(Clone, Copy)]
struct NewCluster {
    /// When it is right.
    condition: &'static str,
    /// The command for a sole survivor.
    alone: &'static str,
}

/// Who asks.
pub struct Viewer<'a> {
    pub rights: &'a Rights,
    /// The address for clients of this node.
    pub address: &'a str,
    /// The flags with which it logs in there.
    pub login: &'a str,
    pub length: Length,
}

/// A brief problem names this many of its places.
const EXAMPLES: usize = 6;
/// A transaction is old after this many seconds.
const OLD_SECONDS: u64 = 60;

impl<'a> Problem<'a> {
    fn new(severity: Severity, title: String) -> Problem<'a> {
        Problem {
            severity,
            title,
            cause: None,
            places: Vec::new(),
            more: 0,
            steps: Vec::new(),
            last_resort: None,
            forbids_restart: false,
        }
    }

    /// The title is the number of `places`, and then the words for one or for many.
    fn at(severity: Severity, places: Vec<Place<'a>>, [one, many]: [&str; 2], end: &str) -> Option<Self> {
        let kind = if places.iter().all(|it| it.partition.is_some()) { "partition" } else { "log" };
        let title = match places.len() {
            0 => return None,
            1 => format!("1 {kind} {one} {end}"),
            count => format!("{count} {kind}s {many} {end}"),
        };
        Some(Problem { places, ..Problem::new(severity, title) })
    }

    fn say(mut self, words: impl Into<String>) -> Self {
        self.steps.push(Step { words: words.into(), command: None });
        self
    }

    fn run(mut self, words: impl Into<String>, command: String) -> Self {
        self.steps.push(Step { words: words.into(), command: Some(command) });
        self
    }

    fn or_else(self, last_resort: NewCluster) -> Self {
        Problem { last_resort: Some(last_resort), ..self }
    }

    fn forbidding_restart(self) -> Self {
        Problem { forbids_restart: true, ..self }
    }

    fn because(self, cause: impl Fn(&Partition) -> Option<String>) -> Self {
        Problem { cause: self.places.iter().find_map(|place| cause(place.state)), ..self }
    }
}

const MAJORITY_LOST: NewCluster =
    NewCluster { condition: "If the majority is lost for good", alone: "start-alone" };
const NO_GOOD_COPY: NewCluster =
    NewCluster { condition: "If none has a copy", alone: "repair --start-alone" };
const IS: [&str; 2] = ["is", "are"];
const HAS: [&str; 2] = ["has", "have"];

struct Examiner<'a> {
    now: &'a Snapshot,
    places: Vec<Place<'a>>,
    /// The option that points a command to this node.
    server: String,
}

/// The worst problem comes first.
pub fn find<'a>(now: &'a Snapshot, viewer: &Viewer<'_>) -> Vec<Problem<'a>> {
    let is_admin = viewer.rights.is_admin();
    let log = |(name, state): &'a (String, Partition)| Place { name, partition: None, state };
    let partitions = now.topics.iter().filter(|topic| viewer.rights.sees(&topic.name)).flat_map(|topic| {
        let place = |(index, state)| Place { name: &topic.name, partition: Some(index), state };
        topic.partitions.iter().enumerate().map(place)
    });
    let others = now.others.iter().filter(|_| is_admin).map(log);
    let places = now.internal.iter().map(log).chain(partitions).chain(others.clone());
    let places = places.filter(|place| place.state.needs_a_look()).collect();
    let server = format!("--server {}{}", shell(Path::new(viewer.address)), viewer.login);
    let examiner = Examiner { now, places, server };
    let mut all: Vec<Problem<'a>> = examiner.of_majority().into_iter().collect();
    all.extend(now.members.iter().flat_map(|member| examiner.of_copies(member)).flatten());
    all.extend(now.members.iter().filter_map(|member| examiner.of_member(member)));
    all.extend(examiner.of_partitions().into_iter().chain(examiner.of_this_node()).flatten());
    all.extend(examiner.of_orphans(others.filter(|place| now.orphans.contains(place.name)).collect()));
    all.extend(of_transactions(now, viewer, &examiner.server));
    all.extend(now.members.iter().flat_map(|member| examiner.of_shortages(member, is_admin)));
    if let Some(archive) = &now.archive {
        all.extend(
            [of_archive_loss(archive), of_archive_lag(archive), of_archive_settings(archive)]
                .into_iter()
                .flatten(),
        );
    }
    for problem in &mut all {
        // Only the cause of a partition's trouble is sure to name no other topic.
        if !is_admin && problem.places.first().is_none_or(|place| place.partition.is_none()) {
            problem.cause = None;
        }
        if viewer.length == Length::Brief {
            problem.more = problem.places.len().saturating_sub(EXAMPLES);
            problem.places.truncate(EXAMPLES);
        }
    }
    all.sort_by_key(|problem| problem.severity);
    // One new cluster ends all of these problems, so only the worst one says how.
    if let Some(worst) = all.iter_mut().find(|problem| problem.last_resort.is_some()) {
        worst.steps.extend(worst.last_resort.into_iter().flat_map(|advice| examiner.steps_of(advice)));
    }
    all
}

/// Why a restart of the next node could stop a log. Those logs have a copy less to spare than it seems.
pub fn restart_risk(now: &Snapshot, problems: &[Problem<'_>]) -> Option<String> {
    let risky = problems.iter().find(|problem| problem.forbids_restart).map(|problem| problem.title.clone());
    risky.or_else(|| now.joining.map(|id| format!("Node {id} does not vote in all logs yet")))
}

/// A node words its failure for a program that has no other advice. The problem's steps replace that part.
pub(super) fn without_last_resort(failure: &str) -> String {
    let sentences: Vec<&str> =
        failure.split(". ").filter(|sentence| !sentence.contains("start-alone")).collect();
    sentences.join(". ")
}

/// A node ends its failure with the repair, for both tools. The problem's step has that command already.
fn without_repair(cause: &str) -> Option<String> {
    let Some((before, _)) = cause.split_once("`stonelogd repair") else { return Some(cause.to_string()) };
    before.rsplit_once(". ").map(|(facts, _)| format!("{facts}."))
}

fn of_archive_loss<'a>(archive: &Standing) -> Option<Problem<'a>> {
    let loss = archive.loss.as_ref()?;
    let title = format!("The archive has lost objects, found at {}", text::time(loss.millis));
    let (severity, state) = match loss.is_open {
        true => (Severity::Failure, "The cluster uploads again what new moments need."),
        false => (Severity::Note, "New moments can be restored again."),
    };
    let problem = Problem { cause: Some(loss.what.clone()), ..Problem::new(severity, title) };
    Some(problem.say(format!(
        "{state} `stonelogd verify` shows which earlier ones are gone. Find out what deletes or changes objects \
         in the bucket."
    )))
}

fn of_archive_lag<'a>(archive: &Standing) -> Option<Problem<'a>> {
    let problem = match (archive.is_too_far && !archive.is_damaged(), &archive.lag.trouble) {
        (true, _) => Problem::new(Severity::Failure, format!("The archive {}", archive.words())),
        (false, Some(_)) => {
            Problem::new(Severity::Warning, format!("The archive fails, and {}", archive.words()))
        }
        (false, None) => return None,
    };
    Some(Problem { cause: archive.lag.trouble.clone(), ..problem }.say(match archive.lag.trouble {
        Some(_) => "Once the cause is gone, the archive catches up by itself.",
        None => "It catches up if the bucket is fast enough, and each partition has a leader.",
    }))
}

fn of_archive_settings<'a>(archive: &Standing) -> Option<Problem<'a>> {
    let mut by_flags = BTreeMap::<String, Vec<u64>>::new();
    for (id, settings) in &archive.settings {
        let days = (settings.keep.as_secs_f64() / 86_400.0 * 1e4).round() / 1e4;
        let flags = format!("--archive-days {days} --archive-interval-ms {}", settings.interval.as_millis());
        by_flags.entry(flags).or_default().push(*id);
    }
    if by_flags.len() < 2 {
        return None;
    }
    let title = "The nodes have different settings for the archive".to_string();
    let each = by_flags.iter().map(|(flags, ids)| format!("On {}: {flags}.", nodes(ids)));
    let problem = each.fold(Problem::new(Severity::Warning, title), Problem::say);
    Some(problem.say("The most days hold. Give all nodes the same flags."))
}

/// The oldest transactions, with the partitions that they hold back.
fn of_transactions<'a>(now: &'a Snapshot, viewer: &Viewer<'_>, server: &str) -> Vec<Problem<'a>> {
    let sees = |resource: Resource<'_>| viewer.rights.allows(Operation::Describe, resource);
    let place = |(name, index): (&str, i32)| {
        let topic =
            now.topics.iter().find(|topic| topic.name == name).filter(|_| viewer.rights.sees(name))?;
        let index = usize::try_from(index).ok()?;
        Some(Place { name: &topic.name, partition: Some(index), state: topic.partitions.get(index)? })
    };
    let old = now
        .transactions
        .iter()
        .filter(|(age, it)| *age >= OLD_SECONDS && sees(Resource::Transaction(&it.id)));
    let problems = old.take(EXAMPLES).map(|(age, transaction)| {
        let title = format!("Transaction {:?} began {age} s ago, and holds back consumers", transaction.id);
        let places = transaction.partitions().filter_map(place).collect();
        let mut problem = Problem { places, ..Problem::new(Severity::Warning, title) };
        for target in transaction.enlisted.keys() {
            if let Target::Group(group) = target
                && sees(Resource::Group(group))
            {
                problem = problem.say(format!("A new member of group {group:?} waits for its offsets."));
            }
        }
        let Some(metadata) = transaction.metadata.filter(|_| transaction.is_open()) else {
            return problem.say("It is decided. It ends when its partitions and the registry have leaders.");
        };
        // With `=` in front, an id that begins with a dash is not changed as a path would be.
        let id = shell(Path::new(&format!("={}", transaction.id))).replacen('=', "", 1);
        Problem { severity: Severity::Note, ..problem }.run(
            format!("Its timeout of {} s will abort it. To abort it now:", metadata.timeout_millis / 1000),
            format!("stonelogd transaction abort {server} -- {id}"),
        )
    });
    problems.collect()
}

/// The harmless step comes before any repair.
fn put_journal_back<'a>(problem: Problem<'a>, member: &Member) -> Problem<'a> {
    let Some(report) = &member.report else { return problem };
    let failures = problem.places.iter().filter_map(|place| place.state.on(member.id)?.failure.as_deref());
    let states: Vec<_> = failures.filter_map(AbsentJournal::named_in).collect();
    let [journal, beside] =
        ["journal", "journal.copy"].map(|name| shell(&Path::new(&report.directory).join(name)));
    let first = if states.contains(&AbsentJournal::Back) {
        format!("First make sure that the copy at {journal} is complete. If it has stopped, move it away.")
    } else if states.contains(&AbsentJournal::Missing) {
        format!("First put the journal back at {journal}.")
    } else {
        return problem;
    };
    problem
        .say(first)
        .say(format!("To copy the journal, write it to {beside}, and rename that when it is complete."))
        .say(format!("After the copy, restart node {}. Then nothing is lost.", member.id))
        .say("Go on only if the journal is gone for good.")
}

/// The option that names the data directory of a node.
fn data(member: Option<&Member>) -> String {
    let report = member.and_then(|member| member.report.as_ref());
    format!("--data {}", shell(Path::new(report.map_or("DIR", |report| &report.directory))))
}

impl<'a> Examiner<'a> {
    fn all(&self, is_so: impl Fn(&Partition) -> bool) -> Vec<Place<'a>> {
        self.places.iter().filter(|place| is_so(place.state)).copied().collect()
    }

    /// Each survivor can have the newest copy of another log. So only a sole survivor runs the command `alone`.
    fn steps_of(&self, NewCluster { condition, alone }: NewCluster) -> Vec<Step> {
        let Snapshot { status, members, .. } = self.now;
        let data = data(members.iter().find(|member| member.id == status.id));
        let step = |words: String, command: String| Step { words, command: Some(command) };
        if members.iter().all(|member| member.id == status.id || status.down.contains(&member.id)) {
            let words = format!("{condition}, stop all nodes. Then run on node {}:", status.id);
            return vec![step(words, format!("stonelogd {alone} {data}"))];
        }
        let back_up = format!("{condition}, stop all nodes. Back up each to a new directory:");
        let restore = "Then restore those backups together, as a new cluster:".to_string();
        vec![
            step(back_up, format!("stonelogd backup {data} BACKUP --share")),
            step(restore, "stonelogd restore --data NEW BACKUP...".to_string()),
        ]
    }

    fn of_shortages(&self, member: &Member, is_admin: bool) -> Vec<Problem<'a>> {
        let Some(report) = member.report.as_ref().filter(|_| !broken(Rule::RefusalsShown)) else {
            return Vec::new();
        };
        let mut vitals = Vitals::of_note(&report.note);
        // A full disk is a problem of its own.
        vitals.disk_percent.take_if(|_| report.is_disk_full);
        let problem = |shortage: Shortage| {
            let severity = if shortage.is_failure { Severity::Failure } else { Severity::Warning };
            let problem = Problem { cause: shortage.cause, ..Problem::new(severity, shortage.title) };
            // A name with a control character could not be copied from a terminal.
            let Some(prefix) =
                shortage.groups.filter(|prefix| is_admin && !prefix.contains(char::is_control))
            else {
                return problem.say(shortage.advice);
            };
            // With the equals sign, a prefix that begins with a dash stays as it is.
            let value = shell(Path::new(&format!("={prefix}")));
            problem.run(shortage.advice, format!("stonelogd group delete --prefix{value} {}", self.server))
        };
        shortages::of_node(member.id, &vitals).into_iter().map(problem).collect()
    }

    fn of_majority(&self) -> Option<Problem<'a>> {
        let status = &self.now.status;
        (!status.has_majority).then(|| {
            let problem = Problem::new(Severity::Failure, format!("Node {} reaches no majority", status.id))
                .say(match status.down.is_empty() {
                    true => "Too many of the voters were replaced.".to_string(),
                    false => format!("Start {}, or repair the network.", nodes(&status.down)),
                });
            problem.or_else(MAJORITY_LOST)
        })
    }

    fn of_member(&self, member: &Member) -> Option<Problem<'a>> {
        let (id, status, server) = (member.id, &self.now.status, &self.server);
        let problem = |severity, what: &str| Problem::new(severity, format!("Node {id} {what}"));
        let absent = |what: &str| problem(Severity::Warning, what).forbidding_restart();
        let cut_off = member.report.iter().flat_map(|report| &report.down);
        let cut_off: Vec<u64> = cut_off.filter(|it| !status.down.contains(it)).copied().collect();
        Some(match &member.report {
            _ if status.down.contains(&id) && !status.has_majority => return None,
            _ if status.down.contains(&id) => absent("is down")
                .say(format!(
                    "Start node {id}. If it has lost its disk, start it once with `stonelogd replace`."
                ))
                .run("If it is gone for good, remove it:", format!("stonelogd remove {id} {server}")),
            None => absent("does not report its state")
                .run("It is busy, or runs an older version. Ask it:", format!("stonelogd status {server}")),
            Some(report) if report.is_disk_full => self.of_full_disk(id, report),
            Some(_) if !cut_off.is_empty() => absent(&format!("cannot reach {}", nodes(&cut_off)))
                .run("Check the network between them:", format!("stonelogd status {server}")),
            Some(_) if member.share.as_ref().is_some_and(|share| share.is_leaving) => {
                problem(Severity::Note, "is leaving").run(
                    "Its partitions move to the other nodes. To keep it:",
                    format!("stonelogd remove {id} --cancel {server}"),
                )
            }
            Some(_) => return None,
        })
    }

    fn of_full_disk(&self, id: u64, report: &NodeReport) -> Problem<'a> {
        let problem = Problem::new(Severity::Failure, format!("Node {id} has a full disk"));
        let Some(bytes) = Vitals::of_note(&report.note).set_aside_bytes else {
            return problem.run(
                "Free space on the disk, delete a topic, or lower its retention:",
                format!("stonelogd topic set-config TOPIC retention.bytes=BYTES {}", self.server),
            );
        };
        let folder = shell(&Path::new(&report.directory).join("damaged"));
        let mebibytes = bytes.div_ceil(1 << 20);
        problem
            .say(format!("The old files of the logs that it copies again take {mebibytes} MiB."))
            .say(format!("Move {folder} to another disk, or add space. The node can keep running."))
            .say("Keep those files until it has healed. They may have the last copy of a record.")
    }

    fn of_copies(&self, member: &Member) -> [Option<Problem<'a>>; 5] {
        let (id, data) = (member.id, data(Some(member)));
        let find = |severity, state: State, is_sole: bool, what: &str| {
            // A sole copy has nobody to ask, so its fence never ends.
            let judged = |partition: &Partition| match partition.on(id)?.state {
                State::Fenced if partition.sole_node == Some(id) => Some(State::Damaged),
                state => Some(state),
            };
            let is_so = |partition: &Partition| judged(partition) == Some(state);
            let places = self
                .all(|it| is_so(it) && (state != State::Damaged || is_sole == (it.sole_node == Some(id))));
            let problem = Problem::at(severity, places, IS, &format!("{what} on node {id}"))?;
            let problem = put_journal_back(problem, member).forbidding_restart();
            Some(problem.because(|it| it.on(id)?.failure.as_deref().map(without_last_resort)))
        };
        let wait = |problem: Problem<'a>| match problem.cause.as_deref().is_some_and(is_dispute) {
            true => {
                problem.say("To replace a node, empty its directory, and start it with `stonelogd replace`.")
            }
            false => problem.say("Wait while the node asks the others.").or_else(NO_GOOD_COPY),
        };
        let watch = |problem: Problem<'a>, words: &str| {
            problem.run(words, format!("stonelogd status --all {}", self.server))
        };
        [
            find(Severity::Failure, State::Damaged, true, "damaged").map(|it| {
                let cause = it.cause.as_deref().and_then(without_repair);
                Problem { cause, ..it }.run(
                    format!("There is no other copy. Stop node {id}. Then run there:"),
                    format!("stonelogd repair {data}"),
                )
            }),
            find(Severity::Failure, State::Damaged, false, "damaged").map(wait),
            find(Severity::Warning, State::Fenced, false, "fenced").map(wait),
            find(Severity::Warning, State::Healing, false, "healing")
                .map(|it| watch(it, "The node fetches what it has lost. To follow that:")),
            find(Severity::Warning, State::Behind, false, "behind")
                .map(|it| watch(it, "If the lag grows, check the node's disk and network:")),
        ]
    }

    fn of_partitions(&self) -> [Option<Problem<'a>>; 4] {
        let (status, list) = (&self.now.status, format!("stonelogd status --all {}", self.server));
        // One problem says it for all.
        let stopped = self.all(|it| it.leader.is_none() && status.has_majority);
        let is_needed =
            |id: &u64| stopped.iter().any(|it| it.state.on(*id).is_some() && it.state.lacks_majority);
        let needed: Vec<u64> = status.down.iter().copied().filter(is_needed).collect();
        // A damaged sole copy needs only a repair.
        let is_short = |state: &Partition| {
            state.lacks_majority
                && (state.sole_node.is_none() || !state.has(State::Damaged) && !state.has(State::Fenced))
        };
        let may_be_lost =
            stopped.iter().any(|place| is_short(place.state)) && !broken(Rule::AdviceCoversLostMajority);
        let start = match (needed.is_empty(), may_be_lost) {
            (false, _) => format!("Start {}. The other partitions go on. To list them all:", nodes(&needed)),
            (true, true) => {
                "Too few copies may be able to vote. If this lasts, ask the nodes why:".to_string()
            }
            (true, false) => "An election takes a moment. If this lasts, ask the nodes why:".to_string(),
        };
        let stopped = Problem::at(Severity::Failure, stopped, HAS, "no leader")
            .map(|problem| problem.run(start, list.clone()));
        let is_moving = |it: &Partition| it.has(State::Arriving) || it.has(State::Leaving);
        let lacking = self.all(|it| it.lacks_copies && !it.has(State::Down) && !is_moving(it));
        [
            stopped.map(|problem| if may_be_lost { problem.or_else(MAJORITY_LOST) } else { problem }),
            Problem::at(Severity::Warning, lacking, HAS, "too few copies")
                .map(|it| it.run("Add a node, or make room on one. To see their shares:", list.clone())),
            Problem::at(
                Severity::Warning,
                self.all(|it| it.blocked.is_some()),
                ["cannot"; 2],
                "be compacted",
            )
            .map(|it| it.because(|it| it.blocked.clone()).say("Compaction goes on when the cause is gone.")),
            Problem::at(Severity::Note, self.all(is_moving), IS, "moving")
                .map(|it| it.run("Clients can go on. To list the moves:", list.clone())),
        ]
    }

    fn of_orphans(&self, logs: Vec<Place<'a>>) -> Option<Problem<'a>> {
        Some(
            Problem::at(Severity::Note, logs, HAS, "no topic")?
                .say("To read their records, create the topic again.")
                .run(
                    "If no program needs them, name the logs to delete:",
                    format!("stonelogd delete-logs LOG... {}", self.server),
                ),
        )
    }

    fn of_this_node(&self) -> [Option<Problem<'a>>; 3] {
        let Snapshot { status, unread, unchecked, .. } = self.now;
        let unready = |why: &String| {
            let problem =
                Problem::new(Severity::Failure, format!("Node {} cannot list the topics", status.id));
            Problem { cause: Some(why.clone()), ..problem }
                .run("Ask the nodes why:", format!("stonelogd status {}", self.server))
        };
        let open = || {
            Problem::new(Severity::Warning, "The port for peers is open to strangers".to_string())
                .say(format!("Upgrade {}, with `--users` or `--client-ca`.", nodes(&status.without_key)))
        };
        let lax = || {
            let severity = if self.now.has_rules { Severity::Failure } else { Severity::Warning };
            Problem::new(severity, format!("ACLs DO NOT APPLY on {}", nodes(unchecked)))
                .say("Every user may do everything there. Set `--admins` on each node.")
        };
        let (is_open, is_lax) = (!status.without_key.is_empty(), !unchecked.is_empty());
        [unread.as_ref().map(unready), is_open.then(open), is_lax.then(lax)]
    }
}
