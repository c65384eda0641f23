//! Removes outdated series from the page `/metrics`. All is pure.
//!
//! The recorder forgets a series only after a while. Invariant: the page has series only for the
//! logs that this node holds, and a lag only for the followers that it has now.

use std::collections::{BTreeSet, HashMap};

const LAG: &str = "stonelog_cluster_lag_entries{";

/// The ids of the followers of each log that this node holds.
pub type Held<'a> = HashMap<&'a str, Vec<u64>>;

/// The value of the label that begins with `start`.
fn label<'a>(line: &'a str, start: &str) -> Option<&'a str> {
    let value = line.split_once(start)?.1;
    Some(value.split_once("\",").or(value.split_once("\"}"))?.0)
}

/// The label `log` has the name of a log, or its directory. Returns the name, and how often that had
/// been deleted before.
fn split(log: &str) -> (&str, u64) {
    let key = log.rsplit(['/', '\\']).next().unwrap_or(log);
    key.split_once('~').map_or((key, 0), |(name, count)| (name, count.parse().unwrap_or(0)))
}

/// The values of the label `log` whose log is gone, or has been made again since.
pub fn former<'a>(logs: &'a [String], held: &Held<'_>) -> BTreeSet<&'a str> {
    let newest: HashMap<_, _> = BTreeSet::from_iter(logs.iter().map(|log| split(log))).into_iter().collect();
    let is_former = |log: &&str| {
        let (name, count) = split(log);
        !held.contains_key(name) || (*log != name && newest.get(name) > Some(&count))
    };
    logs.iter().map(String::as_str).filter(is_former).collect()
}

fn is_current(line: &str, held: &Held<'_>) -> bool {
    let Some(log) = label(line, "log=\"") else { return true };
    let name = split(log).0;
    let member = label(line, "member=\"").and_then(|id| id.parse().ok());
    held.get(name)
        .is_some_and(|followers| !line.starts_with(LAG) || member.is_some_and(|id| followers.contains(&id)))
}

pub fn current(page: &str, held: &Held<'_>) -> String {
    page.lines().filter(|line| is_current(line, held)).flat_map(|line| [line, "\n"]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_is_made_again_leaves_its_old_directories_behind() {
        let logs = ["a-0", "/d/a-0", "/d/a-0~10", "/d/a-0~9", "b-0", "/d/b-0"].map(String::from);
        let held = Held::from([("a-0", Vec::new())]);
        assert_eq!(former(&logs, &held), ["/d/a-0", "/d/a-0~9", "b-0", "/d/b-0"].into());
    }

    #[test]
    fn a_dropped_log_and_a_former_follower_have_no_series() {
        let held = Held::from([("a-0", vec![2])]);
        for (line, stays) in [
            ("# TYPE stonelog_bytes gauge", true),
            ("stonelogd_requests_total{api=\"Fetch\"} 1", true),
            ("stonelog_bytes{log=\"/d~1/logs/a-0~2\"} 1", true),
            ("stonelog_bytes{log=\"/d/logs/a-1\"} 1", false),
            ("stonelog_cluster_role{log=\"a-0\",role=\"leader\"} 1", true),
            ("stonelog_cluster_role{log=\"a-1\",role=\"leader\"} 1", false),
            ("stonelog_cluster_lag_entries{log=\"a-0\",member=\"2\"} 1", true),
            ("stonelog_cluster_lag_entries{log=\"a-0\",member=\"3\"} 1", false),
        ] {
            assert_eq!(current(line, &held), if stays { format!("{line}\n") } else { String::new() });
        }
    }
}
