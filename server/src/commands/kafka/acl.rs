//! `stonelogd acl`.
//!
//! Invariant: the same flags name the same rules for `grant` and for `revoke`. The short forms are Kafka's.

use std::collections::BTreeSet;

use clap::builder::NonEmptyStringValueParser;
use serde_json::{Value, json};

use super::answers::check;
use super::cluster::{Cluster, Receiver};
use super::output::{Action, Consent, Output, With, counted, table};
use crate::commands::remote::Target;
use crate::protocol::messages::*;
use crate::security::acl::{self, Operation, Resource, Rule};
use crate::topics::topic::check_name;

#[derive(clap::Subcommand)]
pub enum Command {
    /// Lists the rules
    List(With<List>),
    /// Adds rules for a user
    #[command(after_help = EXAMPLES)]
    Grant(With<Grant>),
    /// Removes rules of a user. Shows them first, and asks
    Revoke(With<Revoke>),
}

const EXAMPLES: &str = "\
Examples:
  stonelogd acl grant shop --producer --topic orders
  stonelogd acl grant billing --consumer --topic orders --group billing
  stonelogd acl grant ops --operation describe --cluster";

impl Command {
    pub async fn run(self) -> Result<(), String> {
        match self {
            Command::List(command) => command.run().await,
            Command::Grant(command) => command.run().await,
            Command::Revoke(command) => command.run().await,
        }
    }
}

/// The flags that name rules.
#[derive(clap::Args)]
struct Rights {
    /// Write, Describe and Create on the topics. Write and Describe on the transactional ids
    #[arg(long, requires = "topic")]
    producer: bool,
    /// Read and Describe on the topics. Read on the groups
    #[arg(long, requires_all = ["topic", "group"])]
    consumer: bool,
    /// One of read, write, create, delete, alter, describe, describe-configs, alter-configs and all
    #[arg(long, value_name = "NAME", value_parser = parse_operation)]
    operation: Vec<i8>,
    /// A topic, or '*' for all. Each of these flags can repeat
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    topic: Vec<String>,
    /// A consumer group
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    group: Vec<String>,
    /// The transactional.id of a producer
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    transactional_id: Vec<String>,
    /// The cluster itself
    #[arg(long)]
    cluster: bool,
    /// Each name stands for all that begin with it
    #[arg(long)]
    prefix: bool,
    /// The rules apply only to clients at this IP address, or in this CIDR range
    #[arg(long, value_name = "ADDRESS", default_value = "*")]
    host: String,
    /// The rules forbid, whatever others allow
    #[arg(long)]
    deny: bool,
}

fn parse_operation(text: &str) -> Result<i8, String> {
    let word = text.replace(['-', '_'], "");
    let mut codes = acl::ALL..=Operation::IdempotentWrite as i8;
    let found = codes.find(|code| acl::operation_name(*code).eq_ignore_ascii_case(&word));
    found.ok_or_else(|| "--help lists the operations".to_string())
}

fn principal(user: &str) -> String {
    format!("User:{}", user.strip_prefix("User:").unwrap_or(user))
}

impl Rights {
    fn resources(&self) -> Vec<Resource<'_>> {
        let mut all = Vec::from_iter(self.topic.iter().map(|name| Resource::Topic(name)));
        all.extend(self.group.iter().map(|name| Resource::Group(name)));
        all.extend(self.transactional_id.iter().map(|id| Resource::Transaction(id)));
        if self.cluster {
            all.push(Resource::Cluster);
        }
        all
    }

    fn operations_on(&self, resource: Resource<'_>) -> Result<Vec<i8>, String> {
        use Operation::*;
        let (of_producer, of_consumer): (&[Operation], &[Operation]) = match resource {
            Resource::Topic(_) => (&[Write, Describe, Create], &[Read, Describe]),
            Resource::Group(_) => (&[], &[Read]),
            Resource::Transaction(_) => (&[Write, Describe], &[]),
            Resource::Cluster => (&[], &[]),
        };
        let mut operations = self.operation.clone();
        operations.extend(of_producer.iter().filter(|_| self.producer).map(|it| *it as i8));
        operations.extend(of_consumer.iter().filter(|_| self.consumer).map(|it| *it as i8));

        let name = resource.kind_and_name().1;
        let exists =
            |code: &i8| *code == acl::ALL || resource.operations().iter().any(|it| *it as i8 == *code);
        if let Some(wrong) = operations.iter().find(|code| !exists(code)) {
            return Err(format!("{} means nothing for {name:?}", acl::operation_name(*wrong)));
        }
        if operations.is_empty() {
            return Err(format!(
                "no flag names a right on {name:?}. Add --producer, --consumer or --operation"
            ));
        }
        Ok(operations)
    }

    fn rules(&self, user: &str) -> Result<BTreeSet<Rule>, String> {
        let mut rules = BTreeSet::new();
        for resource in self.resources() {
            let (kind, name) = resource.kind_and_name();
            let is_prefix = self.prefix && resource != Resource::Cluster;
            if name != "*" && name.ends_with('*') || name == "*" && is_prefix {
                return Err(format!("{name:?} is no pattern. Use '*' alone, or --prefix without a star"));
            }
            for operation in self.operations_on(resource)? {
                rules.insert(Rule {
                    principal: principal(user),
                    kind,
                    name: name.to_string(),
                    pattern: if is_prefix { acl::PREFIXED } else { acl::LITERAL },
                    host: self.host.clone(),
                    operation,
                    permission: if self.deny { acl::DENY } else { acl::ALLOW },
                });
            }
        }
        if rules.is_empty() {
            return Err("name a --topic, a --group, a --transactional-id or the --cluster".to_string());
        }
        Ok(rules)
    }
}

/// Puts the rules into the JSON object, and returns their table.
fn report(rules: &BTreeSet<Rule>, output: &mut Output) -> String {
    let row = |rule: &Rule| {
        let [permission, operation, resource, pattern] = rule.words();
        json!({
            "principal": rule.principal,
            "permission": permission,
            "operation": operation,
            "resource": resource,
            "name": rule.name,
            "pattern": pattern,
            "host": rule.host,
        })
    };
    let rows: Vec<Value> = rules.iter().map(row).collect();
    let text = table(&["principal", "permission", "operation", "resource", "name", "pattern", "host"], &rows);
    output.set("acls", rows);
    text
}

/// The stored rules of one user, or of all.
async fn stored(cluster: &mut Cluster<'_>, user: Option<&str>) -> Result<BTreeSet<Rule>, String> {
    let filter = AclFilter {
        resource_type_filter: acl::ANY,
        pattern_type_filter: acl::ANY,
        principal_filter: user.map(principal),
        operation: acl::ANY,
        permission_type: acl::ANY,
        ..Default::default()
    };
    let codes_of = |it: &DescribeAclsResponse| vec![it.error_code];
    let answer = cluster.ask(Receiver::AnyNode, ("DescribeAcls", 2, &filter), codes_of).await?;
    check(answer.error_code, answer.error_message)?;
    let mut rules = BTreeSet::new();
    for resource in answer.resources {
        rules.extend(resource.acls.into_iter().map(|it| Rule {
            principal: it.principal,
            kind: resource.resource_type,
            name: resource.resource_name.clone(),
            pattern: resource.pattern_type,
            host: it.host,
            operation: it.operation,
            permission: it.permission_type,
        }));
    }
    Ok(rules)
}

#[derive(clap::Args)]
pub struct List {
    /// Only the rules that name this user
    #[arg(value_name = "USER")]
    name: Option<String>,
}

impl Action for List {
    async fn run(&self, target: &Target, output: &mut Output) -> Result<(), String> {
        let rules = stored(&mut Cluster::connect(target).await?, self.name.as_deref()).await?;
        let text = report(&rules, output);
        output.say(&text)
    }
}

#[derive(clap::Args)]
pub struct Grant {
    /// The user's name, or '*' for all users
    #[arg(value_name = "USER", value_parser = NonEmptyStringValueParser::new())]
    name: String,
    #[command(flatten)]
    rights: Rights,
}

impl Action for Grant {
    async fn run(&self, target: &Target, output: &mut Output) -> Result<(), String> {
        let rules = self.rights.rules(&self.name)?;
        for name in self.rights.topic.iter().filter(|name| *name != "*") {
            // A name can begin with dots, although it cannot be only one or two.
            if check_name(name).is_err() && !(self.rights.prefix && check_name(&format!("{name}a")).is_ok()) {
                return Err(format!("no topic can be called {name:?}. For several topics, repeat --topic"));
            }
        }
        let creation = |rule: Rule| AclCreation {
            resource_type: rule.kind,
            resource_name: rule.name,
            resource_pattern_type: rule.pattern,
            principal: rule.principal,
            host: rule.host,
            operation: rule.operation,
            permission_type: rule.permission,
        };
        let request = CreateAclsRequest { creations: rules.iter().cloned().map(creation).collect() };
        let codes_of = |it: &CreateAclsResponse| it.results.iter().map(|it| it.error_code).collect();
        let mut cluster = Cluster::connect(target).await?;
        let answer = cluster.ask(Receiver::AnyNode, ("CreateAcls", 2, &request), codes_of).await?;
        answer.results.into_iter().try_for_each(|it| check(it.error_code, it.error_message))?;
        let text = report(&rules, output);
        output.say(&format!("These rules now hold:\n{text}"))
    }
}

#[derive(clap::Args)]
pub struct Revoke {
    /// The user's name, or '*' for the rules that name all users
    #[arg(value_name = "USER", value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// Takes each rule that names this user, also those that deny
    #[arg(long, conflicts_with = "Rights")]
    all: bool,
    #[command(flatten)]
    rights: Rights,
    #[command(flatten)]
    consent: Consent,
}

impl Action for Revoke {
    async fn run(&self, target: &Target, output: &mut Output) -> Result<(), String> {
        output.set("is_changed", false);
        let named = if self.all { None } else { Some(self.rights.rules(&self.name)?) };
        let mut cluster = Cluster::connect(target).await?;
        let mut rules = stored(&mut cluster, Some(&self.name)).await?;
        rules.retain(|rule| named.as_ref().is_none_or(|named| named.contains(rule)));
        let text = report(&rules, output);
        // Success would let the operator believe that a right is gone.
        if rules.is_empty() {
            return Err(format!("{:?} has no such rule. Run `stonelogd acl list`", self.name));
        }
        let count = counted(rules.len(), "rule");
        output.confirm(&format!("This removes {count}:\n{text}"), "Remove them?", &self.consent)?;

        let filter = |rule: Rule| AclFilter {
            resource_type_filter: rule.kind,
            resource_name_filter: Some(rule.name),
            pattern_type_filter: rule.pattern,
            principal_filter: Some(rule.principal),
            host_filter: Some(rule.host),
            operation: rule.operation,
            permission_type: rule.permission,
        };
        let request = DeleteAclsRequest { filters: rules.into_iter().map(filter).collect() };
        let codes_of = |it: &DeleteAclsResponse| it.filter_results.iter().map(|it| it.error_code).collect();
        let answer = cluster.ask(Receiver::AnyNode, ("DeleteAcls", 2, &request), codes_of).await?;
        answer.filter_results.into_iter().try_for_each(|it| check(it.error_code, it.error_message))?;
        output.set("is_changed", true);
        output.say(&format!("Removed {count}.\n"))
    }
}
