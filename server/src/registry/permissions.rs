//! Keeps the ACLs in the registry, and gives each request its rights.
//!
//! All rules are one value. So a fault can make them older, but cannot remove just a rule that denies.
//! Invariant: only administrators are admitted before this node has once seen the current rules. Stored
//! rules apply also without `--admins`, so a forgotten flag opens nothing.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use stonelog_cluster::Change;
use tokio::time::{sleep, timeout};

use crate::protocol::codes::{self, Answer, Refusal};
use crate::registry::{Registry, random_id, unreadable};
use crate::security::acl::{Client, Rules};
use crate::security::admins::Admins;
use crate::security::audit::{Author, audit};
use crate::security::rights::Rights;
use crate::support::limits::{RULES, RULES_BYTES};

pub const RULES_KEY: &str = "acl/rules";
/// A random number that changes with the rules. Each request looks at it, because it is small.
const EDITION_KEY: &str = "acl/edition";
/// How long a new connection waits for the current rules, if this node knows earlier ones.
const PATIENCE: Duration = Duration::from_secs(1);
/// A change is repeated this often while other nodes change the rules too.
const ATTEMPTS: usize = 100;

#[derive(Clone, Default)]
struct Edition {
    number: Option<Vec<u8>>,
    rules: Arc<Rules>,
    /// Whether the cluster has rules, even ones that cannot be read.
    is_stored: bool,
}

pub struct Permissions {
    registry: Registry,
    /// Without them, the checks are off while the cluster has no rules.
    admins: Option<Arc<Admins>>,
    last: Mutex<Edition>,
    has_caught_up: AtomicBool,
    turn: tokio::sync::Mutex<()>,
}

/// The rights of an administrator. They are known before the node has started.
pub fn of_admin(admins: Option<&Admins>, client: &Arc<Client>) -> Option<Rights> {
    admins
        .is_some_and(|admins| admins.has(client.user()))
        .then(|| Rights { client: client.clone(), rules: None })
}

impl Permissions {
    pub fn new(registry: Registry, admins: Option<Arc<Admins>>) -> Permissions {
        let (last, has_caught_up, turn) = Default::default();
        Permissions { registry, admins, last, has_caught_up, turn }
    }

    pub fn are_on(&self) -> bool {
        self.admins.is_some() || self.known_or_last().is_stored
    }

    /// Warns once if the cluster has rules, or gets some, while this node has no administrators. It also
    /// learns the rules early, so that clients still get in after a loss of the majority.
    pub async fn watch_without_admins(&self) {
        if self.admins.is_some() {
            return;
        }
        while self.current().await.is_err() {
            sleep(PATIENCE).await;
        }
        while !self.are_on() {
            sleep(PATIENCE).await;
        }
        tracing::warn!("the cluster has ACLs, and on this node they limit every user. Set --admins");
    }

    /// Lets a new connection see each change of the rules that any node has acknowledged.
    pub async fn admit(&self, client: &Arc<Client>) -> Answer<Rights> {
        if of_admin(self.admins.as_deref(), client).is_none() {
            match self.has_caught_up.load(Ordering::Acquire) {
                false => drop(self.current().await?),
                true if self.are_on() => drop(timeout(PATIENCE, self.current()).await),
                true => {}
            }
        }
        Ok(self.rights(client))
    }

    /// Does not wait for a leader. `None` if this node cannot tell whether the cluster has rules.
    pub async fn admit_unless_cut_off(&self, client: &Arc<Client>) -> Option<Rights> {
        if self.registry.log.leader().is_some()
            && let Ok(Ok(rights)) = timeout(PATIENCE, self.admit(client)).await
        {
            return Some(rights);
        }
        (self.has_caught_up.load(Ordering::Acquire) || self.are_on()).then(|| self.rights(client))
    }

    pub fn rights(&self, client: &Arc<Client>) -> Rights {
        of_admin(self.admins.as_deref(), client).unwrap_or_else(|| {
            let Edition { rules, is_stored, .. } = self.known_or_last();
            Rights { client: client.clone(), rules: (is_stored || self.admins.is_some()).then_some(rules) }
        })
    }

    /// The rules as this node has them. That needs no majority.
    pub fn known_rules(&self) -> Answer<Arc<Rules>> {
        Ok(self.known()?.rules)
    }

    /// The rules, never stale.
    pub async fn rules(&self) -> Answer<Arc<Rules>> {
        Ok(self.current().await?.rules)
    }

    /// Replaces the rules. `edit` may run several times. Returns the rules that it saw last.
    pub async fn change(
        &self,
        author: Author<'_>,
        edit: impl Fn(&Rules) -> Answer<Rules>,
    ) -> Answer<Arc<Rules>> {
        let (_turn, mut sent) = (self.turn.lock().await, None::<Edition>);
        for _ in 0..ATTEMPTS {
            let old = self.current().await?;
            // A change that the cluster has repeated fails because of its own first attempt.
            if let Some(sent) = sent.take().filter(|sent| sent.number == old.number) {
                log_changes(author, true, &sent.rules, &old.rules);
                return Ok(sent.rules);
            }
            let new = edit(&old.rules)?;
            if new == *old.rules {
                return Ok(old.rules);
            }
            let number = Some(random_id().to_be_bytes().to_vec());
            let change = Change::default().only_if(EDITION_KEY, old.number).set(EDITION_KEY, number.clone());
            let changed = Box::pin(self.registry.log.change(change.set(RULES_KEY, stored(&new)?))).await;
            if changed.inspect_err(|_| log_changes(author, false, &old.rules, &new))? {
                log_changes(author, true, &old.rules, &new);
                // The client's next request here must see the change.
                let _ = self.current().await;
                return Ok(old.rules);
            }
            sent = Some(Edition { number, rules: old.rules, is_stored: old.is_stored });
        }
        Err(Refusal::new(codes::REQUEST_TIMED_OUT, "other clients keep changing the ACLs. Try again"))
    }

    fn last(&self) -> std::sync::MutexGuard<'_, Edition> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn current(&self) -> Answer<Edition> {
        Box::pin(self.registry.catch_up()).await?;
        self.known().inspect(|_| self.has_caught_up.store(true, Ordering::Release))
    }

    /// While this node's copy of the registry heals, the last rules that it has seen apply.
    fn known_or_last(&self) -> Edition {
        self.known().unwrap_or_else(|_| self.last().clone())
    }

    fn known(&self) -> Answer<Edition> {
        let mut last = self.last();
        // The rules can be newer than this number. Then the next call reads them again.
        let number = self.registry.log.value(EDITION_KEY)?;
        if number != last.number {
            let stored = self.registry.log.value(RULES_KEY)?;
            last.is_stored = stored.is_some();
            let rules = stored.as_deref().map(Rules::decode).transpose();
            // Rules that cannot be read may deny anything.
            let rules = rules
                .map_err(|why| unreadable(RULES_KEY, why))
                .inspect_err(|_| last.rules = Arc::default())?;
            last.number = number;
            last.rules = Arc::new(rules.unwrap_or_default());
        }
        Ok(last.clone())
    }
}

fn log_changes(author: Author<'_>, is_confirmed: bool, old: &Rules, new: &Rules) {
    for (verb, with, without) in [("created", new, old), ("deleted", old, new)] {
        for rule in with.all().iter().filter(|rule| without.all().binary_search(rule).is_err()) {
            let ([permission, operation, kind, pattern], principal) = (rule.words(), &rule.principal);
            let (resource, from) = (format!("{kind}:{pattern}:{}", rule.name), &rule.host);
            audit!(
                author,
                is_confirmed,
                permission,
                principal,
                operation,
                resource,
                from,
                "an ACL is {verb}"
            );
        }
    }
}

fn stored(rules: &Rules) -> Answer<Option<Vec<u8>>> {
    let bytes = rules.encode();
    if rules.all().len() > RULES || bytes.len() > RULES_BYTES {
        let why = format!("a cluster can have {RULES} ACLs, of {RULES_BYTES} bytes together. Use prefixes");
        return Err(Refusal::new(codes::POLICY_VIOLATION, why));
    }
    Ok((!rules.all().is_empty()).then_some(bytes))
}
