//! Finds a node's id, also where all nodes have the same settings.
//!
//! Invariant: a host name without a number is an error. A default would give two nodes one id.

use super::Flags;

#[cfg(unix)]
fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

#[cfg(not(unix))]
fn host_name() -> String {
    std::env::var("COMPUTERNAME").unwrap_or_default()
}

fn number_in(host: &str) -> Option<u32> {
    let name = host.split('.').next()?;
    // Docker makes up such a name for each new container, so the id would not last.
    let is_random = name.len() == 12 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    name.rsplit(|letter: char| !letter.is_ascii_digit()).next().filter(|_| !is_random)?.parse().ok()
}

impl Flags {
    pub(super) fn own_id(&self) -> Result<Option<u32>, String> {
        if self.id.is_some() || self.id_from_hostname != Some(true) {
            return Ok(self.id);
        }
        let host = host_name();
        let why = || format!("--id-from-hostname needs a name like stonelogd-2, not {host:?}. Or set --id");
        number_in(&host).map(Some).ok_or_else(why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_end_of_the_first_label_counts() {
        let good = ["stonelogd-0", "k8s-log-12", "log03.eu-west-1.example"];
        let bad = ["", "stonelogd", "2-log", "log.zone-1", "3f4e5a6b7c81", "log-99999999999"];
        assert_eq!((good.map(number_in), bad.map(number_in)), ([0, 12, 3].map(Some), [None; 6]));
    }
}
