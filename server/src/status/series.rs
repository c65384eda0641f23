//! Removes outdated series from the page `/metrics`. All is pure.
//!
//! The recorder keeps the last value of a series for ever. Invariant: the page has series only for the
//! logs that this node holds, and a lag only for the followers that it has now.

use std::collections::HashMap;

const LAG: &str = "stonelog_cluster_lag_entries{";

/// The ids of the followers of each log that this node holds.
pub type Held<'a> = HashMap<&'a str, Vec<u64>>;

/// The value of the label that begins with `start`.
fn label<'a>(line: &'a str, start: &str) -> Option<&'a str> {
    let value = line.split_once(start)?.1;
    Some(value.split_once("\",").or(value.split_once("\"}"))?.0)
}

/// The label `log` has the name of a log, or its directory.
fn is_current(line: &str, held: &Held<'_>) -> bool {
    let Some(log) = label(line, "log=\"") else { return true };
    let name = log.rsplit(['/', '\\']).next().and_then(|key| key.split('~').next()).unwrap_or(log);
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
