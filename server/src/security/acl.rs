//! Kafka's ACLs: what a rule is, which rules a filter finds, and what the rules allow. All is pure.
//!
//! Invariant: one rule that denies wins over all that allow, and what no rule allows is refused.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::protocol::codec::{Decoded, Malformed, Reader, Writer};

/// The codes of Kafka's protocol. In a filter, `ANY` stands for each value of its field.
pub const ANY: i8 = 1;
pub const TOPIC: i8 = 2;
pub const GROUP: i8 = 3;
pub const CLUSTER: i8 = 4;
const TRANSACTIONAL_ID: i8 = 5;
/// A filter with this pattern finds the rules that apply to a name.
pub const MATCH: i8 = 2;
pub const LITERAL: i8 = 3;
pub const PREFIXED: i8 = 4;
pub const DENY: i8 = 2;
pub const ALLOW: i8 = 3;
pub const ALL: i8 = 2;

pub const CLUSTER_NAME: &str = "kafka-cluster";
const WILDCARD: &str = "*";
const EVERYBODY: &str = "User:*";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Operation {
    Read = 3,
    Write,
    Create,
    Delete,
    Alter,
    Describe,
    ClusterAction,
    DescribeConfigs,
    AlterConfigs,
    IdempotentWrite,
}

impl Operation {
    /// The operations that allow this one too. Denying them does not deny it.
    fn implied_by(self) -> &'static [Operation] {
        use Operation::*;
        match self {
            Describe => &[Read, Write, Delete, Alter],
            DescribeConfigs => &[AlterConfigs],
            _ => &[],
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource<'a> {
    Topic(&'a str),
    Group(&'a str),
    Transaction(&'a str),
    Cluster,
}

impl<'a> Resource<'a> {
    pub fn kind_and_name(self) -> (i8, &'a str) {
        match self {
            Resource::Topic(name) => (TOPIC, name),
            Resource::Group(name) => (GROUP, name),
            Resource::Transaction(id) => (TRANSACTIONAL_ID, id),
            Resource::Cluster => (CLUSTER, CLUSTER_NAME),
        }
    }

    /// The operations that Kafka knows for such a resource.
    pub fn operations(self) -> &'static [Operation] {
        use Operation::*;
        match self {
            Resource::Topic(_) => {
                &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
            }
            Resource::Group(_) => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Resource::Transaction(_) => &[Write, Describe],
            Resource::Cluster => {
                &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite]
            }
        }
    }
}

/// Who is behind a connection.
#[derive(Debug, Clone)]
pub struct Client {
    /// `User:` and the name.
    pub principal: String,
    pub host: IpAddr,
}

impl Client {
    /// A client without a password or a certificate has no `user`.
    pub fn new(user: Option<&str>, host: IpAddr) -> Client {
        Client { principal: format!("User:{}", user.unwrap_or("ANONYMOUS")), host: host.to_canonical() }
    }

    pub fn user(&self) -> &str {
        self.principal.strip_prefix("User:").unwrap_or_default()
    }
}

/// The codes stay numbers, because a rule can name resources and operations that only Kafka has.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rule {
    /// It comes first, so that the rules of one user stand together.
    pub principal: String,
    pub kind: i8,
    pub name: String,
    pub pattern: i8,
    pub host: String,
    pub operation: i8,
    pub permission: i8,
}

/// `words` has those for the codes after [`ANY`], in their order.
fn word(code: i8, words: &'static str) -> &'static str {
    (ANY + 1..).zip(words.split(' ')).find(|(known, _)| *known == code).map_or("Unknown", |(_, word)| word)
}

pub fn operation_name(code: i8) -> &'static str {
    let operations = "All Read Write Create Delete Alter Describe ClusterAction DescribeConfigs \
                      AlterConfigs IdempotentWrite CreateTokens DescribeTokens TwoPhaseCommit";
    word(code, operations)
}

impl Rule {
    /// Kafka's words for the permission, the operation, the type of resource, and the pattern.
    pub fn words(&self) -> [&'static str; 4] {
        [
            word(self.permission, "Deny Allow"),
            operation_name(self.operation),
            word(self.kind, "Topic Group Cluster TransactionalId DelegationToken User"),
            word(self.pattern, "Match Literal Prefixed"),
        ]
    }

    fn is_wildcard(&self) -> bool {
        self.pattern == LITERAL && self.name == WILDCARD
    }

    fn covers(&self, name: &str) -> bool {
        match self.pattern {
            PREFIXED => name.starts_with(&self.name),
            _ => self.name == name || self.is_wildcard(),
        }
    }

    fn concerns(&self, operation: Operation) -> bool {
        let is_implied = || operation.implied_by().iter().any(|other| *other as i8 == self.operation);
        [ALL, operation as i8].contains(&self.operation) || (self.permission == ALLOW && is_implied())
    }

    fn applies_at(&self, host: IpAddr) -> bool {
        self.host == WILDCARD || parse_network(&self.host).is_some_and(|network| network.contains(&host))
    }
}

/// Reads an address, or a range such as `10.0.0.0/8`. Rules are stored as text, and `IpNet`'s own parser
/// accepts other spellings than that of `std`, so it would change what some stored rules mean.
pub fn parse_network(text: &str) -> Option<IpNet> {
    let Some((address, prefix)) = text.split_once('/') else {
        return Some(text.parse::<IpAddr>().ok()?.to_canonical().into());
    };
    let address = address.parse().ok().filter(|it: &IpAddr| it.to_canonical() == *it)?;
    IpNet::new(address, prefix.parse().ok()?).ok()
}

/// A text that is `None` stands for each text.
#[derive(Debug, Clone)]
pub struct Filter {
    pub principal: Option<String>,
    pub kind: i8,
    pub name: Option<String>,
    pub pattern: i8,
    pub host: Option<String>,
    pub operation: i8,
    pub permission: i8,
}

impl Filter {
    pub fn finds(&self, rule: &Rule) -> bool {
        let codes =
            [(self.kind, rule.kind), (self.operation, rule.operation), (self.permission, rule.permission)];
        let texts = [(&self.principal, &rule.principal), (&self.host, &rule.host)];
        let has_name =
            |name: &String| if self.pattern == MATCH { rule.covers(name) } else { *name == rule.name };
        codes.iter().all(|(wanted, code)| [ANY, *code].contains(wanted))
            && [ANY, MATCH, rule.pattern].contains(&self.pattern)
            && texts.iter().all(|(wanted, text)| wanted.as_ref().is_none_or(|wanted| wanted == *text))
            && self.name.as_ref().is_none_or(has_name)
    }
}

/// All rules of a cluster. They are sorted, and each stands once.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rules(Vec<Rule>);

impl FromIterator<Rule> for Rules {
    fn from_iter<I: IntoIterator<Item = Rule>>(rules: I) -> Rules {
        Rules(Vec::from_iter(BTreeSet::from_iter(rules)))
    }
}

impl Rules {
    /// Each user may see the state of the nodes, but no topic and no group.
    pub fn for_onlookers() -> Rules {
        Rules(vec![Rule {
            principal: "User:*".to_string(),
            kind: CLUSTER,
            name: CLUSTER_NAME.to_string(),
            pattern: LITERAL,
            host: "*".to_string(),
            operation: Operation::Describe as i8,
            permission: ALLOW,
        }])
    }

    pub fn all(&self) -> &[Rule] {
        &self.0
    }

    /// The rules for this client, and for this operation on this kind of resource.
    fn of(&self, client: &Client, operation: Operation, kind: i8) -> impl Iterator<Item = &Rule> {
        let of_principal = move |principal| {
            let first =
                self.0.partition_point(|rule| (rule.principal.as_str(), rule.kind) < (principal, kind));
            self.0.iter().skip(first).take_while(move |rule| rule.principal == principal && rule.kind == kind)
        };
        let all = [client.principal.as_str(), EVERYBODY].into_iter().flat_map(of_principal);
        all.filter(move |rule| rule.concerns(operation) && rule.applies_at(client.host))
    }

    pub fn allow(&self, client: &Client, operation: Operation, resource: Resource<'_>) -> bool {
        let (kind, name) = resource.kind_and_name();
        let mut rules = self.of(client, operation, kind).filter(|rule| rule.covers(name)).peekable();
        rules.peek().is_some() && rules.all(|rule| rule.permission == ALLOW)
    }

    /// Whether the client may describe a topic of any name.
    pub fn show_all_topics(&self, client: &Client) -> bool {
        let rules = || self.of(client, Operation::Describe, TOPIC);
        rules().any(Rule::is_wildcard) && rules().all(|rule| rule.permission == ALLOW)
    }

    /// Whether there is a name of a topic to which the client may write.
    pub fn allow_some_writing(&self, client: &Client) -> bool {
        let (allowing, denying): (Vec<&Rule>, Vec<&Rule>) =
            self.of(client, Operation::Write, TOPIC).partition(|rule| rule.permission == ALLOW);
        let cancels = |deny: &Rule, allow: &Rule| match (deny.pattern, allow.pattern) {
            _ if deny.is_wildcard() || allow.is_wildcard() => deny.is_wildcard(),
            // Denying one name leaves the others that begin with it.
            (LITERAL, PREFIXED) => false,
            _ => deny.covers(&allow.name),
        };
        allowing.iter().any(|allow| !denying.iter().any(|deny| cancels(deny, allow)))
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        out.i8(1).array(&self.0, |out, rule| {
            out.string(&rule.principal).i8(rule.kind).string(&rule.name).i8(rule.pattern);
            out.string(&rule.host).i8(rule.operation).i8(rule.permission)
        });
        out.0
    }

    pub fn decode(bytes: &[u8]) -> Decoded<Rules> {
        let mut input = Reader::of_stored(bytes);
        if input.i8()? != 1 {
            return Err(Malformed("a newer version of stonelogd wrote it"));
        }
        let rules = input.array(|input| {
            Ok(Rule {
                principal: input.string()?,
                kind: input.i8()?,
                name: input.string()?,
                pattern: input.i8()?,
                host: input.string()?,
                operation: input.i8()?,
                permission: input.i8()?,
            })
        });
        rules.map(Rules::from_iter)
    }
}

#[cfg(test)]
mod tests {
    use super::Operation::*;
    use super::*;

    /// A name that ends with `..` is a prefix.
    fn rule(permission: i8, user: &str, operation: i8, name: &str) -> Rule {
        let (name, pattern) = name.strip_suffix("..").map_or((name, LITERAL), |it| (it, PREFIXED));
        let (principal, host) = (format!("User:{user}"), WILDCARD.to_string());
        Rule { principal, kind: TOPIC, name: name.to_string(), pattern, host, operation, permission }
    }

    fn anna() -> Client {
        Client::new(Some("anna"), "::ffff:10.1.2.3".parse().unwrap())
    }

    #[test]
    fn only_what_a_rule_allows_and_none_denies_is_allowed() {
        let rules = Rules::from_iter([
            rule(ALLOW, "anna", Read as i8, "a.."),
            rule(ALLOW, "ann", ALL, "*"),
            rule(DENY, "*", Read as i8, "ab"),
            rule(DENY, "anna", ALL, "ac.."),
            rule(ALLOW, "*", AlterConfigs as i8, "*"),
        ]);
        for (operation, name, is_allowed) in [
            (Read, "a", true),
            (Read, "b", false),
            (Write, "a", false),
            (Read, "ab", false),
            (Read, "abc", true),
            (Describe, "ab", true),
            (Describe, "acd", false),
            (DescribeConfigs, "b", true),
            (Describe, "b", false),
        ] {
            assert_eq!(
                rules.allow(&anna(), operation, Resource::Topic(name)),
                is_allowed,
                "{operation:?} {name}"
            );
            assert!(!rules.allow(&anna(), operation, Resource::Group(name)));
        }
    }

    #[test]
    fn a_rule_applies_at_its_hosts() {
        let hosts =
            ["10.1.2.3", "10.1.2.0/30", "0.0.0.0/0", "10.1.2.0/31", "10.1.2.4", "::/0", "10.1.2.3/33", ""];
        let applies =
            |host: &str| Rule { host: host.into(), ..rule(ALLOW, "a", ALL, "a") }.applies_at(anna().host);
        assert_eq!(hosts.map(applies), [true, true, true, false, false, false, false, false]);
    }

    #[test]
    fn each_stored_spelling_of_a_host_keeps_its_meaning() {
        let applies = |host: &str, client: &str| {
            Rule { host: host.into(), ..rule(DENY, "a", ALL, "a") }.applies_at(client.parse().unwrap())
        };
        for host in ["10.9.9.9/8", "10.0.0.0/+8", "10.0.0.0/0008", "10.1.2.3/32", "::ffff:10.1.2.3"] {
            assert!(applies(host, "10.1.2.3") && !applies(host, "11.1.2.3"), "{host}");
        }
        for host in ["fd00::1", "fd00::1/128", "FD00::9/8"] {
            assert!(applies(host, "fd00::1") && !applies(host, "fe00::1"), "{host}");
        }
        for host in ["010.0.0.0/8", "10.0.0.0/", "10.0.0.0/264", "::/129", "::ffff:10.0.0.0/104"] {
            assert_eq!(parse_network(host), None, "{host}");
        }
    }

    #[test]
    fn a_producer_needs_one_name_that_is_not_denied() {
        for (allowed, denied, is_allowed) in [
            ("a", "b", true),
            ("a", "a", false),
            ("a..", "a", true),
            ("ab..", "a..", false),
            ("a", "*", false),
            ("*", "*..", true),
        ] {
            let rules = [rule(ALLOW, "anna", ALL, allowed), rule(DENY, "*", Write as i8, denied)];
            assert_eq!(Rules::from_iter(rules).allow_some_writing(&anna()), is_allowed, "{allowed} {denied}");
        }
        assert!(!Rules::default().allow_some_writing(&anna()));
    }

    /// Stored bytes must stay readable. Never change them.
    #[test]
    fn stored_rules_stay_readable() {
        let stored = b"\x01\0\0\0\x01\0\x06User:a\x02\0\x01t\x04\0\x01*\x05\x03";
        let rules = Rules::from_iter([rule(ALLOW, "a", Create as i8, "t..")]);
        assert_eq!((rules.encode(), Rules::decode(stored)), (stored.to_vec(), Ok(rules)));
        assert!((0..stored.len()).all(|end| Rules::decode(&stored[..end]).is_err()));
    }
}
