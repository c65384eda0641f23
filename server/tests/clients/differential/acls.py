"""Sequences in which an administrator makes, lists and deletes ACLs."""

ANY = 1
TOPIC, GROUP, CLUSTER, TRANSACTION, TOKEN, USER = range(2, 8)
MATCH, LITERAL, PREFIXED = 2, 3, 4
DENY, ALLOW = 2, 3
ALL, READ, WRITE, CREATE, DELETE, ALTER, DESCRIBE, CLUSTER_ACTION = range(2, 10)
DESCRIBE_CONFIGS, ALTER_CONFIGS, IDEMPOTENT_WRITE = range(10, 13)
OPERATIONS = range(2, 16)
THE_CLUSTER = "kafka-cluster"
FIELDS = "ResourceType", "ResourceName", "ResourcePatternType", "Principal", "Host"
FIELDS += "Operation", "PermissionType"
FILTER = "ResourceTypeFilter", "ResourceNameFilter", "PatternTypeFilter", "PrincipalFilter", "HostFilter"
FILTER += "Operation", "PermissionType"
EVERY_RULE = dict(zip(FILTER, [ANY, None, ANY, None, None, ANY, ANY]))


def rule(user, operation, kind, name=THE_CLUSTER, pattern=LITERAL, permission=ALLOW, host="*"):
    return dict(zip(FIELDS, [kind, name, pattern, f"User:{user}", host, operation, permission]))


def only(binding):
    """The filter that matches just this rule."""
    return dict(zip(FILTER, (binding[field] for field in FIELDS)))


def some_rule(s):
    kind = s.choice([TOPIC, TOPIC, GROUP, CLUSTER, TRANSACTION, TOKEN, USER])
    return rule(
        s.choice(["bob", "Bob", "*", "CN=é,O=a b"]),
        s.deal("operation", OPERATIONS),
        kind,
        THE_CLUSTER if kind == CLUSTER else s.choice(["*", "a", "ab", "abc", "b", "a*", "é /"]),
        s.choice([LITERAL, PREFIXED]),
        s.choice([ALLOW, DENY]),
        s.choice(["*", "127.0.0.1", "127.0.0.2"]),
    )


def some_filter(s, made, narrow):
    """`narrow` is the chance of each field to be set."""
    wanted = only(s.choice([*made, some_rule(s)]))
    found = {key: wanted[key] if s.chance(narrow) else wide for key, wide in EVERY_RULE.items()}
    if s.chance(0.4):
        found |= {"PatternTypeFilter": MATCH, "ResourceNameFilter": s.choice([None, "*", "a", "abc", "abd"])}
    return found


def rules(s):
    made = []
    for _ in range(12):
        new = [some_rule(s) for _ in range(s.randint(1, 8))]
        made += new
        s.ask("CreateAcls", Creations=new + [s.choice(made)] * s.chance(0.5))
        for _ in range(8):
            s.ask("DescribeAcls", **some_filter(s, made, 0.3))
        filters = [some_filter(s, made, 0.6) for _ in range(s.randint(1, 2))]
        s.ask("DeleteAcls", Filters=filters + filters[:1] * s.chance(0.3))
        s.ask("DescribeAcls", **EVERY_RULE)
    s.ask("DeleteAcls", Filters=[EVERY_RULE])
    s.ask("DescribeAcls", **EVERY_RULE)


def odd_fields():
    for field in "ResourceType", "ResourcePatternType", "Operation", "PermissionType":
        for number in 0, ANY, 99, -1:
            yield {field: number}
    yield {"ResourcePatternType": MATCH}
    yield {"ResourceType": CLUSTER}
    yield {"ResourceType": CLUSTER, "ResourceName": "*"}
    yield from ({"ResourceName": name} for name in ["", "bad name!", "x" * 300])
    yield from ({"Principal": name} for name in ["", "*", "bob", "User:", ":bob", "user:bob", "Group:a:b"])
    yield from ({"Host": host} for host in ["", "::1", "127.0.0.0/8", "127.0.0.0/99", "a/b"])
    yield from ({"Host": host} for host in ["fd00::/8", "fd00::/129", "127.0.0.1/", "localhost/8"])


def odd_rules(s):
    good, other = rule("bob", READ, TOPIC, "a"), rule("bob", WRITE, TOPIC, "b")
    for fields in odd_fields():
        note, odd = " ".join(f"{key}={value}" for key, value in fields.items()), {**good, **fields}
        # For some numbers Kafka gives up the whole request. A neighbour would then differ from there on.
        listed = [odd] if {*fields.values()} & {0, ANY, MATCH} else [other, odd]
        s.ask("CreateAcls", note=note, Creations=listed)
        s.ask("DescribeAcls", note=f"after {note}", **EVERY_RULE)
        s.ask("DescribeAcls", note=note, **only(odd))
        s.ask("DeleteAcls", note=note, Filters=[only(it) for it in listed])
        s.ask("DeleteAcls", note=f"after {note}", Filters=[EVERY_RULE])
    s.ask("CreateAcls", note="the name of a host", Creations=[{**good, "Host": "localhost"}])
    s.ask("CreateAcls", note="no rules", Creations=[])
    s.ask("DeleteAcls", note="no filters", Filters=[])


def without_permissions(s):
    good = rule("bob", READ, TOPIC, "a")
    for version in s.versions["CreateAcls"]:
        for listed in [good], [good, {**good, "ResourceName": ""}], []:
            s.ask("CreateAcls", version, "no permissions", Creations=listed)
            s.ask("DeleteAcls", version, "no permissions", Filters=[only(it) for it in listed])
        s.ask("DescribeAcls", version, "no permissions", **EVERY_RULE)


SEQUENCES = [rules, odd_rules]
