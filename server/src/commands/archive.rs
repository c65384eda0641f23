//! `history`, `verify` and `restore` for an archive.
//!
//! Invariant: none of them writes to the bucket, so keys that may only read are enough.

use std::io::{self, IsTerminal};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use stonelog_arguments::time::{parse_at, zone_remark};
use stonelog_cluster::archive::{Archive, Bucket, Choice, Point};
use stonelog_cluster::offline::tool::{Output, RecoveryReport, RestoreOptions, check_local, wrap};
use tokio::time::{Instant, timeout};

use crate::archive::{choosing, text};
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
    #[command(flatten)]
    pub of: Cluster,
}

impl Moment {
    pub fn is_set(&self) -> bool {
        self.time.is_some() || self.of.cluster.is_some()
    }

    pub fn millis(&self) -> Result<Option<u64>, String> {
        let Some(text) = &self.time else { return Ok(None) };
        let now = Timestamp::UNIX_EPOCH + Duration::from_millis(disk().now_millis());
        let time = parse_at(now, text).map_err(|why| format!("--time {text:?}: {why}"))?;
        zone_remark(now, text)
            .into_iter()
            .for_each(|remark| print_error(&wrap("", &format!("--time {remark}"))));
        Ok(Some(time.duration_since(Timestamp::UNIX_EPOCH).as_millis().try_into().unwrap_or(0)))
    }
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

/// Runs `work`, and prints a line about it every few seconds.
async fn with_progress<T>(archive: &Archive, step: &str, work: impl Future<Output = T>) -> T {
    let (mut work, begun) = (Box::pin(work), Instant::now());
    let pause = Duration::from_secs(if std::io::stderr().is_terminal() { 2 } else { 10 });
    loop {
        if let Ok(done) = timeout(pause, &mut work).await {
            return done;
        }
        let ((read, all), seconds) = (archive.progress(), begun.elapsed().as_secs());
        print_error(&format!(
            "[{seconds} s, {} MiB read, of at most {}] {step}\n",
            read >> 20,
            all.max(read) >> 20
        ));
    }
}

/// `history`, or `verify` if it `reads_all`.
pub async fn show(place: &Path, wanted: &Cluster, reads_all: bool) -> Result<(), String> {
    let (bucket, mut verdict) = (connect(place)?, Ok(()));
    let failed = |why: &dyn std::fmt::Display| format!("{}: {why}", place.display());
    for (id, millis) in
        choosing::matching(&*bucket, wanted.cluster.as_deref()).await.map_err(|why| failed(&why))?
    {
        say("", [format!("Cluster {id:032x}, archived since {}:", text::time(millis))]);
        let archive = Archive::open(bucket.clone(), id).await.map_err(|error| failed(&error))?;
        if reads_all {
            with_progress(&archive, "verifying", archive.verify()).await.map_err(|error| failed(&error))?;
        }
        let all =
            Choice { time: None, registry: registry::NAME, wants: &|_| true, lost: &[], undeletes: false };
        let timeline = with_progress(&archive, "reading the journal", archive.timeline(all)).await;
        let (timeline, damage) = (timeline.map_err(|error| failed(&error))?, archive.damage());
        say("  ", damage.iter().map(text::damage).chain(text::history(&timeline)));
        match reads_all {
            true if !damage.is_empty() => {
                verdict =
                    Err("the archive is damaged. Put those objects back, or give --archive a new prefix");
            }
            true if timeline.span.is_none() => {
                verdict = verdict.and(Err("a cluster has no moment to restore"))
            }
            true => say(
                "  ",
                [format!("Read {} bytes. Nothing is damaged, and all entries apply.", archive.progress().0)],
            ),
            false => {}
        }
    }
    Ok(verdict?)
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
    let (bucket, wants) = (connect(place)?, choosing::is_of(topics));
    let choice = Choice {
        time: moment.millis()?,
        registry: registry::NAME,
        wants: &wants,
        lost: &options.lost,
        undeletes: false,
    };
    let failed = |why: String| format!("{}: {why}", place.display());
    let cluster = choosing::cluster(&bucket, moment.of.cluster.as_deref()).await.map_err(failed)?;
    let archive = Archive::open(bucket, cluster).await.map_err(|error| failed(error.to_string()))?;
    let refused = |why: String| match why.contains("Gap from") {
        true => format!(
            "{why}\nNothing was written. --topics leaves a topic out, and --lost takes what there is of a partition"
        ),
        false => why,
    };
    loop {
        let chosen = with_progress(&archive, "reading the journal", choosing::point(&archive, choice)).await;
        let ((point, notes), damage) = (chosen.map_err(refused)?, archive.damage());
        match write(&archive, &point, topics, options).await {
            Ok(report) => {
                for sentence in notes.into_iter().chain(conclusion(&report)) {
                    output.say(&wrap("", &sentence));
                }
                output.add(report, !options.is_dry_run);
                return Ok(());
            }
            // Damage in a bundle shows only now. The next choice refuses, or avoids it because of --lost.
            Err(_) if archive.damage() != damage => {}
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                return Err(format!(
                    "the disk of {} is full, so nothing was restored. Use a larger one, or choose --topics",
                    options.to.display()
                ));
            }
            Err(error) => return Err(error.to_string()),
        }
    }
}

fn conclusion(report: &RecoveryReport) -> Vec<String> {
    let lost = report.logs.iter().filter(|(_, log)| log.is_given_up);
    let mut sentences: Vec<_> =
        lost.map(|(name, _)| format!("{name}: lost. It keeps its older records, if any.")).collect();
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
            text::time(point.millis)
        )));
    }
    if options.is_dry_run {
        return Ok(point.report());
    }
    let drops = |value: &str| {
        let topic = value.strip_prefix(TOPIC).or(parse_offset_key(value).map(|(_, topic, _)| topic));
        topic.is_some_and(|topic| !topics.is_empty() && topics.iter().all(|wanted| wanted != topic))
    };
    with_progress(archive, "restoring", archive.restore(point, (&disk(), &options.to), &drops)).await
}
