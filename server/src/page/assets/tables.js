// The tables and plots of topics and groups, and the pages of one topic and of one group.

// The field by which the viewer sorts each table. The server sorts, because it has the rows beyond the limit too.
const orders = {};

function heading(name, column) {
  const [[title, field], key] = [column.replace(">", "").split(":"), `sort-${name}`];
  const cell = el(column.startsWith(">") ? "th.num" : "th", field ? el("button", title) : title);
  if (!field) return cell;
  // Each click takes the next step. Numbers begin with the highest.
  const steps = column.startsWith(">") ? [`-${field}`, field, ""] : [field, `-${field}`, ""];
  Object.assign(cell.dataset, { key, next: steps[steps.indexOf(orders[key]) + 1] });
  if (steps.includes(orders[key])) cell.ariaSort = orders[key] === field ? "ascending" : "descending";
  return cell;
}

function watchTables(refresh) {
  addEventListener("click", async ({ target }) => {
    const [{ key, next } = {}, box] = [target.closest?.("th")?.dataset, target.closest?.("div")];
    if (!key) return;
    if (next) orders[key] = next;
    else delete orders[key];
    const column = target.closest("th").cellIndex;
    await refresh();
    box.querySelectorAll("th")[column]?.querySelector("button")?.focus();
  });
}

// A column is "title:field", and begins with ">" if it has numbers. `total` counts the rows that the server left
// out too.
function table(name, titles, rows, { empty, total = rows.length, rest = "", chosen } = {}) {
  if (!rows.length) return el("p.faint", empty);
  const cell = (tag, column, content) => el(titles[column].startsWith(">") ? `${tag}.num` : tag, content);
  const head = el("tr", titles.map((title) => heading(name, title)));
  const body = rows.map((row, place) =>
    el(place === chosen ? "tr.chosen" : "tr", row.map((content, column) => cell("td", column, content))));
  const more = total > rows.length && el("p.faint", `And ${count(total - rows.length)} more. `, !orders[`sort-${name}`] && rest);
  return [el("table", el("thead", head), el("tbody", body)), more];
}

// The lag over time. Each point is an age in seconds and a lag.
function plot(group) {
  const points = group.lag == null || group.silent ? group.plot : [...group.plot, [0, group.lag]];
  if (points.length < 2) return {};
  const [seconds, most] = [Math.max(points[0][0], 1), Math.max(...points.map(([, lag]) => lag))];
  const line = points.map(([age, lag]) => [100 - (age / seconds) * 100, 100 - (lag / (most || 1)) * 100]);
  const shape = (tag, attributes) => {
    const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
    Object.entries(attributes).forEach(([name, value]) => element.setAttribute(name, value));
    return element;
  };
  const svg = shape("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img", "aria-label": "Lag" });
  const area = [[line[0][0], 100], ...line, [line.at(-1)[0], 100]];
  svg.append(shape("polygon", { points: area.join(" ") }), shape("polyline", { points: line.join(" ") }));
  return { svg, seconds, most };
}

// The lag is too low while a partition does not answer.
const lagOf = (group) => (group.silent && group.lag != null ? "\u2265 " : "") + count(group.lag);

const DOUBTS = {
  silence: "The count leaves out the partitions that do not answer.",
  gaps: "The count is that of the offsets. With compaction or transactions, not each of them has a record.",
};
const recordsOf = (topic) => (topic.doubt && topic.records != null ? "\u2248\u00a0" : "") + count(topic.records);

const toneOf = (group) => (["Empty", "Stable"].includes(group.state) ? "" : "warning");
const phaseOf = (group) => (toneOf(group) ? "rebalancing" : group.state.toLowerCase());

function groupsTable({ rows, count: total }, empty) {
  const cells = rows.map((it) => [
    link({ group: it.name }, it.name || '""'), el(`span.state.word.${toneOf(it)}`, phaseOf(it)),
    count(it.members), [lagOf(it), it.uncounted > 0 && el("div.faint.uncounted", `${count(it.uncounted)} not counted`)], plot(it).svg,
  ]);
  const titles = ["group:name", "state:state", ">members:members", ">lag:lag", ">trend"];
  return table("groups", titles, cells, { empty, total, rest: "They have less lag." });
}

function topicsTable({ rows, count: total }, empty) {
  const cells = rows.map((it) => [
    [link({ topic: it.name }, it.name), it.troubled > 0 && el("div.state.warning", `${count(it.troubled)} with problems`)],
    count(it.partitions), count(it.copies), Object.assign(el("span", recordsOf(it)), { title: DOUBTS[it.doubt] ?? "" }),
    size(it.bytes), rate(it.rate),
  ]);
  const titles = [
    "topic:name", ">partitions:partitions", ">copies:copies", ">records:records", ">size:bytes", ">records/s:rate",
  ];
  return table("topics", titles, cells, { empty, total, rest: "Search for them." });
}

// The copies that are well are only their nodes. Each other copy gets a line.
function copiesOf({ leader, copies }) {
  const lines = (copies ?? []).filter((copy) => copy.state !== "good").map((copy) => {
    const { tone } = Object.values(STATES).find((it) => it.name === copy.state);
    const entries = copy.entries > 0 && `, lacks ${plural(copy.entries, "entry", "entries")}`;
    const title = copy.failure?.replace(COMMAND, "$1") ?? "";
    return Object.assign(el(`div.state.${tone}`, `node ${copy.node} ${copy.state}`, entries), { title });
  });
  const followers = (copies ?? []).filter((copy) => copy.state === "good" && copy.node !== leader);
  const first = leader == null ? el("b.state.failure", "no leader") : el("b", leader);
  return [joined([first, ...followers.map((copy) => String(copy.node))], ", "), lines];
}

function partitionsTable({ topic, partitions }, chosen) {
  const cells = partitions.map((it) => [
    link({ topic: topic.name, partition: it.partition }, `partition\u00a0${it.partition}`),
    [copiesOf(it), it.idleMillis > 60000 && el("span.faint", " idle")],
    it.offsets ? it.offsets.join("..") : UNKNOWN,
    size(it.bytes),
  ]);
  const [first, next] = [partitions[0].partition, partitions.at(-1).partition + 1];
  const turn = (partition, words) => link({ topic: topic.name, partition }, words);
  const rest = joined([first > 0 && turn(first - 1, "Earlier"), next < topic.partitions && turn(next, "Later")], " \u00b7 ");
  const nodes = partitions[0].copies ? "nodes, leader first" : "leader";
  const titles = ["number:partition", `${nodes}:leader`, ">first..next:offsets", ">size:bytes"];
  const row = partitions.findIndex((it) => String(it.partition) === chosen);
  return table("partitions", titles, cells, { total: topic.partitions, rest, chosen: row });
}

function showTopic(answer, chosen) {
  const { topic, groups, configs } = answer;
  document.title = `${topic.name} \u00b7 stonelogd`;
  show("topic-name", topic.name);
  figures("topic-totals", [
    counted(topic.partitions, "partition"), counted(topic.copies, "copy", "copies"),
    [topic.records === 1 ? "record" : "records", recordsOf(topic)], ["in one copy", size(topic.bytes)], ["records/s", rate(topic.rate)],
    topic.troubled > 0 && ["with problems", count(topic.troubled), "warning"],
  ]);
  show("topic-note", DOUBTS[topic.doubt]);
  $("partition").max = topic.partitions - 1;
  show("partitions", partitionsTable(answer, chosen));
  show("readers", groupsTable(groups, "No group reads this topic."));
  $("configs-section").hidden = !configs;
  const list = (isDefault) => table("configs", ["config:name", "value:value"],
    (configs ?? []).filter((it) => it.isDefault === isDefault).map((it) => [it.name, el("code", it.value)]),
    { empty: "The topic has only defaults." });
  show("configs", list(false));
  show("defaults", list(true));
}

function assignmentOf({ assigned, count: total }) {
  const listed = assigned.reduce((sum, [, partitions]) => sum + partitions.length, 0);
  const lines = assigned.map(([topic, partitions]) => el("div", link({ topic }, topic), ` ${partitions.join(", ")}`));
  return [lines, total > listed && el("div.faint", `and ${count(total - listed)} more`), total === 0 && UNKNOWN];
}

function showGroup({ group, members, offsets }) {
  document.title = `${plain(group.name)} \u00b7 stonelogd`;
  show("group-name", group.name || '""');
  figures("group-totals", [
    ["state", phaseOf(group), toneOf(group)],
    counted(group.members, "member"), ["records behind", lagOf(group)], counted(offsets.count, "partition"),
    group.silent > 0 && ["without an answer", count(group.silent), "warning"],
  ]);
  show("group-note", group.uncounted > 0 && [`The lag does not count ${plural(group.uncounted, "record")} in other `,
    "partitions of these topics. The group has committed nothing there, and no member has them."]);
  const { svg, seconds, most } = plot(group);
  const age = seconds < 120 ? `${seconds} s ago` : `${Math.round(seconds / 60)} min ago`;
  show("group-plot", svg
    ? [el("p.ends", `at most ${count(most)}`), svg, el("p.ends", el("span", age), el("span", "now"))]
    : el("p.faint", "The plot begins a few seconds after the group gets a partition."));
  const people = members.map((it) => [
    Object.assign(el("div", it.client, el("div.faint", it.host)), { title: plain(it.id) }), assignmentOf(it),
  ]);
  show("members", table("members", ["client:client", "partitions:count"], people,
    { empty: "The group has no members.", total: group.members }));
  const commits = offsets.rows.map(({ topic, partition, offset, next, lag }) =>
    [link({ topic, partition, offset: offset ?? 0 }, `${topic} ${partition}`), offset ?? "nothing", next ?? UNKNOWN, count(lag)]);
  show("offsets", table("offsets", ["partition:topic", ">committed:offset", ">end:next", ">lag:lag"], commits,
    { empty: "The group has committed no offset.", total: offsets.count, rest: "They have less lag." }));
}

function showAcls({ areOn, rows, count: total }) {
  document.title = "ACLs \u00b7 stonelogd";
  show("acls-note", withCode(areOn
    ? "The users of `--admins` may do everything. All others need a rule that allows, and none that denies."
    : "This node runs without `--admins`, and there are no rules. So every client may do everything."));
  const cells = rows.map((it) => [
    el("code", it.principal), el(`span.word.${it.permission === "Deny" ? "state.failure" : ""}`, it.permission),
    it.operation, it.kind, [it.pattern === "Prefixed" && el("span.faint", "begins with "), el("code", it.name)], it.host,
  ]);
  const titles = ["user:principal", "effect:permission", "operation:operation", "on:kind", "name:name", "from:host"];
  const empty = $("find-rule").value ? "No rule matches." : "There are no rules.";
  show("rules", table("acls", titles, cells, { empty, total, rest: "Search for them." }));
}
