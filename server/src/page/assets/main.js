// Chooses the view that the address names, and keeps it up to date.
//
// Invariant: old data never looks current. While the node gives no answer, the view is greyed out, and says
// how old it is.

const REFRESH_MILLIS = 2000;
// A frozen node refuses nothing, so a request that takes this long counts as a failure until it is answered.
const LATE_MILLIS = 3000;
const REFUSALS = { 400: "Wrong address", 401: "Not logged in", 403: "Not allowed", 404: "Not found" };
let visit = new AbortController();
let refresh;
// When the figures on the screen have arrived. Null while there are none.
let shownAt = null;

function reveal(view) {
  shownAt = view && Date.now();
  for (const main of document.querySelectorAll("main")) main.hidden = main.id !== view;
}

function report(error) {
  document.body.classList.toggle("stale", Boolean(error));
  $("failure").hidden = !error;
  if (!error) return show("failure");
  const age = shownAt && ` The figures below are old: they are from ${shownTime(shownAt).replace(/\.\d+/, "")}.`;
  show("failure", withCode(sentence(error.message)), age);
  withdrawVerdict();
  document.title = `${REFUSALS[error.status] ?? "No answer"} \u00b7 stonelogd`;
}

// The browser scrolls the focus into view, and must know what covers the top and the bottom.
function watchBars() {
  const observer = new ResizeObserver(() => {
    document.documentElement.style.scrollPadding = `${$("failure").offsetHeight + 8}px 0 ${$("bar").offsetHeight + 8}px`;
  });
  for (const id of ["failure", "bar"]) observer.observe($(id));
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
  let [isFirst, requests, topicId] = [true, 0, null];
  $("back").hidden = view === "overview";
  const update = async () => {
    const [request, answer] = [++requests, await ask(view, queryOf(view, place), signal)];
    // A slow answer can have an earlier order of the rows.
    if (request < requests) return;
    topicId ??= answer.topic?.id;
    // The records on the screen belong to a deleted topic of the same name.
    if (topicId !== answer.topic?.id) return route();
    reveal(view);
    report(null);
    if (view === "overview") showOverview(answer);
    if (view === "group") showGroup(answer);
    if (view === "acls") showAcls(answer);
    if (view === "topic") showTopic(answer, place.get("partition"));
    if (view === "topic" && isFirst) openRecords(place, answer, signal);
    isFirst = false;
  };
  const fail = (error) => {
    if (signal.aborted) return;
    // What is still on the screen belongs to another address.
    if (isFirst && (view !== "overview" || $("overview").hidden)) reveal(null);
    report(error);
  };
  refresh = async () => {
    const complain = () => $("failure").hidden && fail(new Error("this node has not answered yet"));
    const late = setTimeout(complain, LATE_MILLIS);
    await update().catch(fail);
    clearTimeout(late);
  };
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
watchBars();
watchMap();
watchTables(() => refresh());
watchRecords(route);
route();
