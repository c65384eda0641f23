// The first view: what is wrong, the nodes, the map, the topics and the groups.
//
// Invariant: the page says that all is well only to a viewer who may see the cluster.

const VERDICTS = { failure: "Failing", warning: "Needs a look", note: "Healthy" };
const NODE_TONES = { down: "failure", "disk full": "failure", unknown: "warning", leaving: "note" };

function problemCard({ severity, title, cause, places, more, steps }) {
  const names = places.map(({ name, partition }) =>
    (partition == null ? name : link({ topic: name, partition }, `${name}\u00a0${partition}`)));
  return el(`li.card.${severity}`,
    el("p", el("b", title)),
    names.length > 0 && el("p.mono", joined([...names, more > 0 && `and ${count(more)} more`], ", ")),
    cause && el("p.faint", withCode(cause)),
    steps.map(({ words, command }) => [el("p", withCode(words)), command && el("pre", command)]));
}

function nodeCard(node) {
  const load = [`leads ${count(node.leads)} of ${count(node.copies)}`, node.bytes != null && size(node.bytes)];
  return el(`li.card.${NODE_TONES[node.state] ?? ""}`,
    el("p.top", el("b", `Node ${node.id}`), el("span.faint.mono", node.address), el("span.state", node.state)),
    el("p.faint", joined([...load, node.room != null && `${size(node.room)} free`], " \u00b7 ")),
    node.rack && el("p.faint", `rack ${node.rack}`));
}

function headlineOf({ cluster, isReady }) {
  if (!cluster) return isReady ? "Your topics and groups" : "This node is not ready";
  const problems = cluster.problems.filter((it) => it.severity !== "note");
  if (!problems.length) return "Nothing is wrong";
  return problems[0].title + (problems.length > 1 ? `, and ${plural(problems.length - 1, "more problem")}` : "");
}

function withdrawVerdict() {
  $("verdict").className = "warning";
  show("verdict", "Out of date");
}

function showOverview(answer) {
  const { cluster, totals } = answer;
  const worst = cluster?.problems[0]?.severity ?? "note";
  document.title = `${headlineOf(answer)} \u00b7 stonelogd`;
  $("verdict").className = worst === "note" ? "" : worst;
  show("verdict", VERDICTS[worst]);
  show("headline", headlineOf(answer));
  show("where", `stonelogd ${answer.version}, seen from node ${answer.node}`,
    cluster && [" \u00b7 ", link({ acls: "" }, "ACLs")],
    !cluster && ". The state of the cluster needs the permission Describe on the cluster");
  const up = cluster?.nodes.filter((node) => node.state !== "down").length;
  figures("totals", [
    cluster && ["nodes up", `${up} of ${cluster.nodes.length}`, up < cluster.nodes.length && "failure"],
    counted(totals.topics, "topic"), counted(totals.partitions, "partition"), counted(totals.groups, "group"),
    ["in one copy", size(totals.bytes)], ["records/s", rate(totals.rate)],
    totals.archive && ["archive lag", totals.archive.seconds === null ? "?" : `${totals.archive.seconds} s`],
  ]);
  for (const id of ["verdict", "nodes-section", "map-title", "map-section", "troubled-label"]) $(id).hidden = !cluster;
  show("problems", cluster?.problems.map(problemCard));
  show("nodes", cluster?.nodes.map(nodeCard));
  const noMatch = $("troubled").checked && !$("find").value.trim() ? "No topic has problems." : "No topic matches.";
  show("topics", topicsTable(answer.topics, totals.topics ? noMatch : "There are no topics."));
  show("groups", groupsTable(answer.groups, totals.groups ? "No group matches." : "There are no groups."));
  drawMap(cluster);
}
