//! Words what runs out on a node, for `status`, the page and the log. All is pure.
//!
//! Invariant: only the cause and the prefix have names from clients, so the rest can go to any viewer. A failure
//! means that running programs are refused, because it fails `status`, which gates upgrades.

use super::{Usage, Vitals};
use crate::budgets::{Claimant, Limit, Portion};
use crate::security::validity::Validity;

pub struct Shortage {
    /// It stays the same until the shortage gets worse.
    pub key: String,
    pub is_failure: bool,
    pub title: String,
    pub cause: Option<String>,
    pub advice: &'static str,
    /// The prefix of the groups whose deletion helps.
    pub groups: Option<String>,
}

impl Shortage {
    fn new(key: &str, title: String, advice: &'static str) -> Shortage {
        Shortage { key: key.to_string(), is_failure: false, title, cause: None, advice, groups: None }
    }
}

pub fn of_node(node: u64, vitals: &Vitals) -> Vec<Shortage> {
    let mut all = Vec::from_iter(vitals.usages.iter().map(|usage| of_limit(node, usage)));
    all.extend(vitals.disk_percent.map(|percent| of_disk(node, percent)));
    all.extend(vitals.certificate.as_ref().map(|(validity, left)| of_certificate(node, validity, *left)));
    all.extend(vitals.clock_ahead.map(|seconds| of_clock(node, seconds)));
    all.extend(vitals.clock_jump.map(|seconds| of_jump(node, seconds)));
    all
}

fn of_limit(node: u64, usage: &Usage) -> Shortage {
    let wording = usage.limit.wording();
    let amount = |number: usize| match number {
        _ if !wording.is_in_bytes => number.to_string(),
        ..0x10_0000 => format!("{} KiB", number >> 10),
        _ => format!("{} MiB", number >> 20),
    };
    let place =
        if Limit::OF_CLUSTER.contains(&usage.limit) { String::new() } else { format!(" on node {node}") };
    let effect = match usage.refuses {
        None => "",
        // What took the room has gone since.
        Some(Claimant::Newcomer | Claimant::Bystander) if usage.used == 0 => {
            ". Newcomers were refused just now"
        }
        Some(Claimant::Newcomer | Claimant::Bystander) => ". Newcomers are refused",
        Some(Claimant::Running) => ". Running programs are refused",
    };
    let title = format!(
        "The {}{place} take {} % of their limit of {}{effect}",
        wording.what,
        usage.percent(),
        amount(usage.most)
    );
    let takes_groups = matches!(usage.limit, Limit::Groups | Limit::Offsets | Limit::Registry);
    let prefix = usage.largest.as_ref().map(|largest| largest.name.clone());
    Shortage {
        is_failure: usage.refuses == Some(Claimant::Running),
        cause: usage
            .largest
            .as_ref()
            .map(|it| format!("{} the most: {}.", taker(usage.limit, it), amount(it.amount))),
        groups: prefix.filter(|prefix| takes_groups && !prefix.is_empty()),
        ..Shortage::new(&format!("{}{effect}", wording.label), title, wording.advice)
    }
}

fn taker(limit: Limit, Portion { name, .. }: &Portion) -> String {
    let names = match limit {
        Limit::Connections => return format!("The address {name} has"),
        Limit::Acls => return format!("The principal {name:?} has"),
        Limit::Producers => return format!("The partition {name} has"),
        Limit::Partitions | Limit::NodePartitions => "topics",
        Limit::TransactionalIds => "ids",
        Limit::Transactions => "ids or groups",
        _ => "groups",
    };
    if name.is_empty() {
        return format!("The {names} that begin with a number or a UUID take");
    }
    format!("The {names} that begin with {name:?} take")
}

fn span(seconds: i64) -> String {
    match seconds.unsigned_abs() {
        seconds @ ..120 => format!("{seconds} seconds"),
        seconds @ ..7200 => format!("{} minutes", (seconds + 30) / 60),
        seconds @ ..172_800 => format!("{} hours", (seconds + 1800) / 3600),
        seconds => format!("{} days", (seconds + 43_200) / 86_400),
    }
}

fn of_disk(node: u64, percent: u64) -> Shortage {
    let advice = "Add space, or use `stonelogd topic` to delete a topic or to lower its retention. A full disk takes \
        no records.";
    Shortage::new("disk", format!("The disk of node {node} is {percent} % full"), advice)
}

fn of_certificate(node: u64, validity: &Validity, left: i64) -> Shortage {
    let (key, when) = match left {
        1.. => ("certificate", format!("ends in {}", span(left))),
        _ => ("ended certificate", format!("has ended {} ago", span(left))),
    };
    let advice = "Replace the file. The node loads it by itself. After the end, new connections fail.";
    let shortage = Shortage::new(key, format!("A certificate of node {node} {when}"), advice);
    Shortage { cause: Some(format!("It is in {}.", validity.file)), ..shortage }
}

fn of_clock(node: u64, ahead: i64) -> Shortage {
    let side = if ahead > 0 { "ahead of" } else { "behind" };
    let advice = "Set it right, and check NTP. Until then, the partitions that it leads are not compacted, and keep \
        their old records.";
    Shortage::new(
        "clock",
        format!("The clock of node {node} is {} {side} the other nodes", span(ahead)),
        advice,
    )
}

fn of_jump(node: u64, ahead: i64) -> Shortage {
    let side = if ahead > 0 { "ahead" } else { "back" };
    let advice =
        "Check that it is right now. A sole node cannot tell, and new records get their time from it.";
    let title = format!("The clock of node {node} has jumped {} {side}", span(ahead));
    Shortage::new(&format!("jump {ahead}"), title, advice)
}
