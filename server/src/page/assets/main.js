// Chooses the view that the address names, and keeps it up to date.
//
// Invariant: old data never looks current. While the node gives no answer, the view is greyed out.

const REFRESH_MILLIS = 2000;
const REFUSALS = { 400: "Wrong address", 401: "Not logged in", 403: "Not allowed", 404: "Not found" };
let visit = new AbortController();
let refresh;

function reveal(view) {
  for (const main of document.querySelectorAll("main")) main.hidden = main.id !== view;
}

function report(error) {
  document.body.classList.toggle("stale", Boolean(error));
  $("failure").hidden = !error;
  show("failure", error && sentence(error.message));
  if (error) document.title = `${REFUSALS[error.status] ?? "No answer"} \u00b7 stonelogd`;
}

function queryOf(view, place) {
  const [find, troubled] = [$(view === "acls" ? "find-rule" : "find").value.trim(), $("troubled").checked];
  return { ...Object.fromEntries(place), find, troubled, ...orders };
}

function route() {
  visit.abort();
  visit = new AbortController();
  const [place, { signal }] = [new URLSearchParams(location.hash.slice(1)), visit];
  const view = ["topic", "group", "acls"].find((name) => place.has(name)) ?? "overview";
  let [isFirst, requests] = [true, 0];
  $("back").hidden = view === "overview";
  const update = async () => {
    const [request, answer] = [++requests, await ask(view, queryOf(view, place), signal)];
    // A slow answer can have an earlier order of the rows.
    if (request < requests) return;
    reveal(view);
    report(null);
    if (view === "overview") showOverview(answer);
    if (view === "group") showGroup(answer);
    if (view === "acls") showAcls(answer);
    if (view === "topic") showTopic(answer, place.get("partition"));
    if (view === "topic" && isFirst) openRecords(place, answer, signal);
    isFirst = false;
  };
  refresh = () => update().catch((error) => {
    if (signal.aborted) return;
    // What is still on the screen belongs to another address.
    if (isFirst && (view !== "overview" || $("overview").hidden)) reveal(null);
    report(error);
  });
  repeat(REFRESH_MILLIS, signal, refresh);
}

let typing;
for (const id of ["find", "find-rule"]) {
  $(id).addEventListener("input", () => {
    clearTimeout(typing);
    typing = setTimeout(route, 150);
  });
}
$("troubled").addEventListener("change", route);
addEventListener("hashchange", () => {
  scrollTo(0, 0);
  route();
});
watchMap();
watchTables(() => refresh());
watchRecords(route);
route();
