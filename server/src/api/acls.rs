//! Answers the requests that list, create and delete ACLs. Any node takes them.
//!
//! Invariant: a rule that could never apply as its author means it is refused. An ignored rule that
//! denies would leave a door open.

use std::collections::BTreeMap;

use super::Caller;
use crate::protocol::codes::{self, Answer, Refusal, code_of, message_of};
use crate::protocol::messages::*;
use crate::security::acl::{self, Filter, Rule, Rules};
use crate::security::rights::Operation;
use crate::support::limits::RULES_BYTES;

/// The highest codes that Kafka has.
const LAST_KIND: i8 = 7;
const LAST_OPERATION: i8 = 15;

fn wrong(why: &str) -> Refusal {
    Refusal::new(codes::INVALID_REQUEST, why)
}

fn check_access(caller: &Caller<'_>, operation: Operation) -> Answer<()> {
    match caller.broker.permissions.are_on() {
        true => caller.on_cluster(operation),
        false => Err(Refusal::new(codes::SECURITY_DISABLED, "this node checks no permissions. Set --admins")),
    }
}

fn filter_of(it: AclFilter) -> Answer<Filter> {
    let codes = [
        (it.resource_type_filter, LAST_KIND),
        (it.pattern_type_filter, acl::PREFIXED),
        (it.operation, LAST_OPERATION),
        (it.permission_type, acl::ALLOW),
    ];
    if !codes.iter().all(|(code, last)| (acl::ANY..=*last).contains(code)) {
        return Err(wrong("the filter has an unknown type of resource, pattern, operation or permission"));
    }
    Ok(Filter {
        principal: it.principal_filter,
        kind: it.resource_type_filter,
        name: it.resource_name_filter,
        pattern: it.pattern_type_filter,
        host: it.host_filter,
        operation: it.operation,
        permission: it.permission_type,
    })
}

fn rule_of(it: AclCreation) -> Answer<Rule> {
    let AclCreation { resource_type: kind, resource_name: name, principal, host, operation, .. } = it;
    let (pattern, permission) = (it.resource_pattern_type, it.permission_type);
    let faults = [
        (!(acl::TOPIC..=LAST_KIND).contains(&kind), "an ACL needs one known type of resource"),
        (![acl::LITERAL, acl::PREFIXED].contains(&pattern), "the pattern must be literal or prefixed"),
        (!(acl::ANY + 1..=LAST_OPERATION).contains(&operation), "an ACL needs one known operation, or All"),
        (![acl::ALLOW, acl::DENY].contains(&permission), "an ACL must allow or deny"),
        (kind == acl::CLUSTER && name != acl::CLUSTER_NAME, "the name of the cluster is kafka-cluster"),
        (name.is_empty(), "the name of the resource is empty"),
        (!principal.contains(':'), "write the principal as User:NAME"),
        (
            host != "*" && acl::parse_network(&host).is_none(),
            "the host must be *, an IP address, or a CIDR range",
        ),
    ];
    match faults.into_iter().find(|(is_fault, _)| *is_fault) {
        Some((_, why)) => Err(wrong(why)),
        None => Ok(Rule { principal, kind, name, pattern, host, operation, permission }),
    }
}

pub async fn describe(caller: &Caller<'_>, request: DescribeAclsRequest) -> DescribeAclsResponse {
    let resources = async {
        check_access(caller, Operation::Describe)?;
        let filter = filter_of(request)?;
        Ok(by_resource(&*caller.broker.permissions.rules().await?, &filter))
    };
    let resources: Answer<_> = resources.await;
    let (error_code, error_message) = (code_of(&resources), message_of(&resources));
    DescribeAclsResponse {
        error_code,
        error_message,
        resources: resources.unwrap_or_default(),
        ..Default::default()
    }
}

fn by_resource(rules: &Rules, filter: &Filter) -> Vec<DescribeAclsResource> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for rule in rules.all().iter().filter(|rule| filter.finds(rule)).cloned() {
        let Rule { principal, kind, name, pattern, host, operation, permission: permission_type } = rule;
        all.entry((kind, name, pattern)).or_default().push(AclDescription {
            principal,
            host,
            operation,
            permission_type,
        });
    }
    let resource = |((resource_type, resource_name, pattern_type), acls)| DescribeAclsResource {
        resource_type,
        resource_name,
        pattern_type,
        acls,
    };
    all.into_iter().map(resource).collect()
}

pub async fn create(caller: &Caller<'_>, request: CreateAclsRequest) -> CreateAclsResponse {
    let access = check_access(caller, Operation::Alter);
    let new: Vec<_> =
        request.creations.into_iter().map(|it| access.clone().and_then(|()| rule_of(it))).collect();
    let add = |rules: &Rules| Ok(rules.all().iter().chain(new.iter().flatten()).cloned().collect());
    let stored = match new.iter().any(Result::is_ok) {
        true => caller.broker.permissions.change(caller.author(), add).await.map(drop),
        false => Ok(()),
    };
    let result = |rule: Answer<Rule>| {
        let done = rule.and(stored.clone());
        AclCreationResult { error_code: code_of(&done), error_message: message_of(&done) }
    };
    CreateAclsResponse { results: new.into_iter().map(result).collect(), ..Default::default() }
}

/// Each filter gets all rules that it finds. So a small request could ask for a huge answer.
fn without(rules: &Rules, filters: &[Answer<Filter>]) -> Answer<Rules> {
    let (mut kept, mut bytes) = (Vec::new(), 0);
    for rule in rules.all() {
        let times = filters.iter().flatten().filter(|filter| filter.finds(rule)).count();
        bytes += times * (size_of::<Rule>() + rule.principal.len() + rule.name.len() + rule.host.len());
        if bytes > 8 * RULES_BYTES {
            return Err(wrong("too many of the filters find the same ACLs"));
        }
        kept.extend((times == 0).then(|| rule.clone()));
    }
    Ok(Rules::from_iter(kept))
}

pub async fn delete(caller: &Caller<'_>, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let access = check_access(caller, Operation::Alter);
    let filters: Vec<_> =
        request.filters.into_iter().map(|it| access.clone().and_then(|()| filter_of(it))).collect();
    let before = match filters.iter().any(Result::is_ok) {
        true => caller.broker.permissions.change(caller.author(), |rules| without(rules, &filters)).await,
        false => Ok(Default::default()),
    };
    let result = |filter: Answer<Filter>| {
        let found = filter.and_then(|filter| {
            Ok(before.clone()?.all().iter().filter(|rule| filter.finds(rule)).cloned().map(deleted).collect())
        });
        let (error_code, error_message) = (code_of(&found), message_of(&found));
        DeleteAclsFilterResult { error_code, error_message, matching_acls: found.unwrap_or_default() }
    };
    DeleteAclsResponse { filter_results: filters.into_iter().map(result).collect(), ..Default::default() }
}

fn deleted(rule: Rule) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        resource_type: rule.kind,
        resource_name: rule.name,
        pattern_type: rule.pattern,
        principal: rule.principal,
        host: rule.host,
        operation: rule.operation,
        permission_type: rule.permission,
        ..Default::default()
    }
}
