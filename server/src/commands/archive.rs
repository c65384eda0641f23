//! `history`, `verify` and `restore` for an archive.
//!
//! Invariant: none of them writes to the bucket, so keys that may only read are enough.

use std::io::{self, IsTerminal};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use stonelog_arguments::time::{parse_at, zone_remark};
use stonelog_cluster::archive::{Archive, Bucket, Choice, Gap, MomentNumber, Period, Point, Timeline, When};
use stonelog_cluster::offline::tool::{Output, RecoveryReport, RestoreOptions, check_local, wrap};
use tokio::time::{Instant, timeout};

use crate::archive::choosing::{self, Refused};
use crate::archive::names::{self, CATALOGUE, Names};
use crate::archive::text;
use crate::groups::parse_offset_key;
use crate::registry;
use crate::support::bucket::{self, is_url};
use crate::support::system::{disk, print, print_error};
use crate::topics::TOPIC;
use crate::topics::topic::check_name;

#[derive(Debug, clap::Args)]
pub struct Cluster {
    /// The start of a cluster's id, if several have used the archive. `history` lists them
    #[arg(long, value_name = "ID", value_parser = hexadecimal)]
    pub cluster: Option<String>,
}

fn hexadecimal(text: &str) -> Result<String, String> {
    let is_id = !text.is_empty() && text.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_id.then(|| text.to_ascii_lowercase()).ok_or("an id has only the digits 0 to 9 and a to f".to_string())
}

/// A moment of an archive.
#[derive(Debug, clap::Args)]
pub struct Moment {
    /// A time in the archive, such as 2026-01-31T12:00:00Z or '2h ago' [default: the newest]
    #[arg(long, value_name = "TIME")]
    time: Option<String>,
    /// The number of a moment. After a jump of the clock, a time can mean several, and the command lists them
    #[arg(long = "moment", value_name = "NUMBER", conflicts_with = "time")]
    number: Option<MomentNumber>,
    /// Takes all that is intact in the archive, and names what is not
    #[arg(long)]
    pub accept_loss: bool,
    #[command(flatten)]
    pub of: Cluster,
}

impl Moment {
    pub fn is_set(&self) -> bool {
        self.time.is_some() || self.number.is_some() || self.accept_loss || self.of.cluster.is_some()
    }

    pub fn when(&self) -> Result<When, String> {
        let Some(text) = &self.time else { return Ok(self.number.map_or(When::Newest, When::Number)) };
        parse_time(text).map(When::Time)
    }
}

/// The value of `--time`, in milliseconds since the Unix epoch. Remarks on a missing time zone.
pub fn parse_time(text: &str) -> Result<u64, String> {
    let now = Timestamp::UNIX_EPOCH + Duration::from_millis(disk().now_millis());
    let time = parse_at(now, text).map_err(|why| format!("--time {text:?}: {why}"))?;
    if let Some(remark) = zone_remark(now, text) {
        print_error(&wrap("", &format!("--time {remark}")));
    }
    Ok(time.duration_since(Timestamp::UNIX_EPOCH).as_millis().try_into().unwrap_or(0))
}

/// Whether this is an archive, and not a directory of `backup`.
pub fn is_archive(place: &Path) -> bool {
    is_url(&place.to_string_lossy()) || disk().exists(&place.join("clusters")).unwrap_or(false)
}

/// Breaks an error into lines. The program prints its name before the first one.
pub fn readable(why: &str) -> String {
    let whole = format!("stonelogd: {why}");
    let lines =
        whole.lines().map(|line| wrap(if line.starts_with(' ') { "  " } else { "" }, line.trim_start()));
    String::from_iter(lines).replacen("stonelogd: ", "", 1).trim_end().to_string()
}

/// A closed pipe must not end a verification.
fn say(indent: &str, lines: impl IntoIterator<Item = String>) {
    let _ = print(&String::from_iter(lines.into_iter().map(|line| wrap(indent, &line))));
}

fn connect(place: &Path) -> Result<Arc<dyn Bucket>, String> {
    bucket::open(place.to_str().ok_or("the path of an archive must be UTF-8")?)
}

/// Runs `work`, and prints a line about it every few seconds. With an archive, that has the bytes read.
async fn with_progress<T>(archive: Option<&Archive>, step: &str, work: impl Future<Output = T>) -> T {
    let mut work = Box::pin(work);
    let begun = Instant::now();
    let pause = Duration::from_secs(if std::io::stderr().is_terminal() { 2 } else { 10 });
    loop {
        if let Ok(done) = timeout(pause, &mut work).await {
            return done;
        }
        let bytes = match archive.map(Archive::progress) {
            Some((read, Some(all))) => {
                format!(", {} MiB read, of at most {}", read >> 20, all.max(read) >> 20)
            }
            Some((read, None)) => format!(", {} MiB read", read >> 20),
            None => String::new(),
        };
        print_error(&format!("[{} s{bytes}] {step}\n", begun.elapsed().as_secs()));
    }
}

/// Begins again if a pruning has deleted objects meanwhile.
async fn read_whole(bucket: Arc<dyn Bucket>, id: u128, reads_all: bool) -> io::Result<(Archive, Timeline)> {
    let all = Choice { when: When::Newest, registry: registry::NAME, wants: &|_| true, may_lose: &|_| false };
    let mut archive = Archive::open(bucket, id).await?;
    loop {
        if reads_all {
            with_progress(Some(&archive), "verifying", archive.verify()).await?;
        }
        let timeline = with_progress(Some(&archive), "reading the journal", archive.timeline(all)).await?;
        match archive.after_pruning().await? {
            Some(fresh) => archive = fresh,
            None => return Ok((archive, timeline)),
        }
    }
}

/// `history`, or `verify` if it `reads_all`.
pub async fn show(place: &Path, wanted: &Cluster, reads_all: bool) -> Result<(), String> {
    let bucket = connect(place)?;
    let failed = |why: &dyn std::fmt::Display| format!("{}: {why}", place.display());
    let mut verdict = Ok(());
    for (id, millis) in
        choosing::matching(&*bucket, wanted.cluster.as_deref()).await.map_err(|why| failed(&why))?
    {
        say("", [format!("Cluster {id:032x}, archived since {}:", text::time(millis))]);
        let (archive, timeline) =
            read_whole(bucket.clone(), id, reads_all).await.map_err(|it| failed(&it))?;
        let damage = archive.damage();
        let mut names = Names::default();
        names.learn(&archive, &timeline).await;
        say("  ", damage.iter().map(|damage| text::damage(damage, &names)));
        say("  ", text::history(&timeline, &names));
        if !reads_all {
            continue;
        }
        if !damage.is_empty() {
            verdict = Err(damage_verdict(&timeline));
        } else if !text::is_restorable(&timeline) {
            verdict = verdict.and(Err("a cluster has no moment to restore"));
        } else {
            say(
                "  ",
                [format!("Read {} bytes. Nothing is damaged, and all entries apply.", archive.progress().0)],
            );
        }
    }
    Ok(verdict?)
}

fn damage_verdict(timeline: &Timeline) -> &'static str {
    match timeline.periods.last() {
        Some(Period::Restorable(..)) => {
            "those objects are lost, but the newest moment needs none of them. They cost only the gaps above"
        }
        _ => {
            "the archive is damaged. Put those objects back if you can. Otherwise delete them, and a running \
             cluster uploads their records again within two hours"
        }
    }
}

/// What gets past a gap.
fn advice(gap: &Gap) -> &'static str {
    let logs = || gap.missing.iter().chain(&gap.unsure);
    if logs().next().is_none() {
        return "--accept-loss takes all that is intact, if anything is";
    }
    match logs().any(|log| log == registry::NAME || log == CATALOGUE) {
        true => "--accept-loss takes all that is intact",
        false => {
            "--topics leaves a topic out, --lost takes what there is of a partition, and --accept-loss does so \
             for all"
        }
    }
}

/// Returns the point, and what the operator must know about it.
async fn choose(
    archive: &mut Archive,
    choice: Choice<'_>,
    accepts_loss: bool,
    names: &mut Names,
) -> Result<(Point, Vec<String>), String> {
    let reading = with_progress(None, "reading the journal", choosing::timeline(archive, choice, |_| true));
    let timeline = reading.await.map_err(|error| error.to_string())?;
    names.learn(archive, &timeline).await;
    let chosen = choosing::moment(archive, &timeline, (choice.when, accepts_loss), names);
    let chosen = chosen.map_err(|Refused { why, gap }| match gap {
        Some(gap) if !accepts_loss => format!("{why}\nNothing was written. {}", advice(&gap)),
        _ => why,
    })?;
    let point = archive.point(&timeline, choice, chosen.moment).await.map_err(|error| error.to_string())?;

    let mut notes = vec![text::point(&point)];
    notes.extend(text::other_moments(&chosen.others));
    if let Some(gap) = chosen.gap.filter(|_| choice.when == When::Newest) {
        notes.push(text::gap(&gap, names));
        if !gap.missing.is_empty() || !gap.unsure.is_empty() {
            notes.push(format!("For a later moment: {}.", advice(&gap)));
        }
    }
    if accepts_loss {
        notes.extend(archive.damage().iter().map(|damage| text::damage(damage, names)));
    }
    Ok((point, notes))
}

/// The directory then needs `start-alone`. Without `topics`, restores all.
pub async fn restore(
    place: &Path,
    moment: &Moment,
    topics: &[String],
    options: &RestoreOptions,
    output: &mut Output,
) -> Result<(), String> {
    check_local(&options.to)?;
    topics.iter().try_for_each(|topic| {
        check_name(topic).map_err(|it| format!("--topics {topic:?}: {}", it.message))
    })?;
    let bucket = connect(place)?;
    let wants = choosing::is_of(topics);
    let may_lose = |log: &str| moment.accept_loss || options.lost.iter().any(|word| names::means(word, log));
    let choice =
        Choice { when: moment.when()?, registry: registry::NAME, wants: &wants, may_lose: &may_lose };
    let failed = |why: String| format!("{}: {why}", place.display());
    let cluster = choosing::cluster(&bucket, moment.of.cluster.as_deref()).await.map_err(failed)?;
    // Only the whole archive shows missing bundles without a download, and all that is left of a lost log.
    let opened = match options.is_dry_run || moment.accept_loss || !options.lost.is_empty() {
        true => Archive::open(bucket, cluster).await,
        false => Archive::open_near(bucket, cluster, choice).await,
    };
    let mut archive = opened.map_err(|error| failed(error.to_string()))?;
    let mut names = Names::of(topics.iter().map(String::as_str));
    loop {
        let (point, notes) = choose(&mut archive, choice, moment.accept_loss, &mut names).await?;
        let known = archive.damage();
        match write(&archive, &point, topics, options).await {
            Ok(report) => {
                for sentence in notes.into_iter().chain(conclusion(&report, &names)) {
                    output.say(&wrap("", &sentence));
                }
                output.add(report, !options.is_dry_run);
                return Ok(());
            }
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                return Err(format!(
                    "the disk of {} is full, so nothing was restored. Use a larger one, or choose --topics",
                    options.to.display()
                ));
            }
            // The next choice refuses, or avoids the damage because of --lost.
            Err(error) => {
                let reopened = choosing::reopen_after(&mut archive, &known, error).await;
                reopened.map_err(|error| names.in_text(&error.to_string()))?;
            }
        }
    }
}

fn conclusion(report: &RecoveryReport, names: &Names) -> Vec<String> {
    let lost = |(name, _): (&String, _)| match name.as_str() {
        registry::NAME => {
            "The registry is older than the records: topics, configs, offsets and ACLs.".to_string()
        }
        CATALOGUE => "The catalogue is older than the records, so a deleted topic can be back.".to_string(),
        _ => format!("{}: lost. It keeps its older records, if any.", names.log(name)),
    };
    let mut sentences: Vec<_> = report.logs.iter().filter(|(_, log)| log.is_given_up).map(lost).collect();
    sentences.push(match report.node_id {
        Some(id) => format!("The restored node has the id {id}."),
        None => "It can be restored. Its records were not checked. Nothing was written.".to_string(),
    });
    sentences
}

async fn write(
    archive: &Archive,
    point: &Point,
    topics: &[String],
    options: &RestoreOptions,
) -> io::Result<RecoveryReport> {
    if let Some(topic) =
        topics.iter().find(|topic| !point.logs().any(choosing::is_of(std::slice::from_ref(topic))))
    {
        return Err(io::Error::other(format!(
            "there was no topic {topic} at {}. Run `stonelogd history`",
            text::time(point.label.millis)
        )));
    }
    if options.is_dry_run {
        return Ok(point.report());
    }
    let drops = |value: &str| {
        let topic = value.strip_prefix(TOPIC).or(parse_offset_key(value).map(|(_, topic, _)| topic));
        topic.is_some_and(|topic| !topics.is_empty() && topics.iter().all(|wanted| wanted != topic))
    };
    with_progress(Some(archive), "restoring", archive.restore(point, (&disk(), &options.to), &drops)).await
}
