//! Removes a member, for `DELETE /members/ID`. The cluster first moves the member's logs to other nodes.
//!
//! That can take hours, so the command `remove` repeats its call, and reads the progress from each answer.
//! Invariant: a repeated call never begins a removal, because somebody may have cancelled it.

use stonelog_cluster::{Error, MemberStatus};

use crate::broker::Broker;

/// The command `remove` reads these two parts of an answer, also in 0.1.9, so their words must stay.
pub const STILL_LEAVING: &str = "is leaving, but some logs still need it";
const TO_MOVE: &str = "Logs that must still move: ";

/// The command `remove` of 0.1.9 looks for these words.
pub const NO_SUCH_MEMBER: &str = "there is no such member";

pub fn removed(id: u64) -> String {
    format!("Node {id} is no longer a member. Stop it now.\n")
}

/// The progress that an answer reports while the logs of a member move.
pub fn progress(answer: &str) -> Option<String> {
    let count: u32 = answer.split_once(TO_MOVE)?.1.split('.').next()?.parse().ok()?;
    Some(format!("{TO_MOVE}{count}"))
}

/// A node that is leaving counts too, so that a removal can be repeated.
pub fn is_known(broker: &Broker, id: u64) -> bool {
    let status = broker.node.status();
    id == status.id
        || status.peers.contains(&id)
        || status.members.iter().any(|member| member.0 == id)
        || broker.registry.brokers().is_ok_and(|all| all.iter().any(|it| u64::try_from(it.id) == Ok(id)))
}

async fn member(broker: &Broker, id: u64) -> Option<MemberStatus> {
    // A node that has left gets no more news.
    let _ = crate::registry::with_timeout(broker.node.logs()).await;
    broker.node.members().into_iter().find(|member| member.id == id)
}

pub async fn remove(broker: &Broker, id: u64, is_repeated: bool) -> Result<String, String> {
    if is_repeated && member(broker, id).await.is_some_and(|member| !member.is_leaving) {
        return Err(format!("the removal was cancelled. Node {id} stays a member"));
    }
    broker.node.remove_member(id).await.map_err(|error| explain(broker, id, &error))?;
    if id != broker.registry.own {
        let _ = broker.registry.forget_former(&broker.node).await;
    }
    Ok(removed(id))
}

fn explain(broker: &Broker, id: u64, error: &Error) -> String {
    let members = broker.node.members();
    let progress = match members.iter().find(|member| member.id == id) {
        Some(member) => member.is_leaving.then(|| format!("{TO_MOVE}{}. ", member.placed_logs)),
        None => (!members.is_empty()).then(String::new),
    };
    match (error, progress) {
        (Error::TimedOut { .. }, Some(progress)) => {
            format!("node {id} {STILL_LEAVING}. {progress}Keep it running, and repeat this call")
        }
        (error, _) => error.to_string(),
    }
}

pub async fn cancel(broker: &Broker, id: u64) -> Result<String, String> {
    match member(broker, id).await {
        Some(member) if member.is_leaving => {
            broker.node.cancel_removal(id).await.map_err(|error| error.to_string())?;
            Ok(format!("Node {id} stays a member, and takes its share again.\n"))
        }
        Some(_) => Ok(format!("Node {id} is not leaving.\n")),
        None => Err(format!("node {id} has left already. Run `stonelogd remove {id}` to finish")),
    }
}
