// Chooses the view that the address names, and keeps it up to date.
//
// Invariant: old data never looks current. While the node gives no answer, the view is greyed out.

const REFRESH_MILLIS = 2000;
let visit = new AbortController();

function reveal(view) {
  for (const main of document.querySelectorAll("main")) main.hidden = main.id !== view;
}

function report(error) {
  document.body.classList.toggle("stale", Boolean(error));
  $("failure").hidden = !error;
  show("failure", error && sentence(error.message));
  if (error) document.title = "No answer \u00b7 stonelogd";
}

function route() {
  visit.abort();
  visit = new AbortController();
  const [place, { signal }] = [new URLSearchParams(location.hash.slice(1)), visit];
  const view = ["topic", "group"].find((name) => place.has(name)) ?? "overview";
  const query = view === "overview" ? { find: $("find").value.trim(), troubled: $("troubled").checked } : place;
  let isFirst = true;
  $("back").hidden = view === "overview";
  const refresh = async () => {
    const answer = await ask(view, query, signal);
    reveal(view);
    report(null);
    if (view === "overview") showOverview(answer);
    if (view === "group") showGroup(answer);
    if (view === "topic") showTopic(answer, Number(place.get("partition")));
    if (view === "topic" && isFirst) openRecords(place, answer.mayRead, signal);
    isFirst = false;
  };
  repeat(REFRESH_MILLIS, signal, () => refresh().catch((error) => {
    if (signal.aborted) return;
    // What is still on the screen belongs to another address.
    if (isFirst && (view !== "overview" || $("overview").hidden)) reveal(null);
    report(error);
  }));
}

let typing;
$("find").addEventListener("input", () => {
  clearTimeout(typing);
  typing = setTimeout(route, 150);
});
$("troubled").addEventListener("change", route);
addEventListener("hashchange", () => {
  scrollTo(0, 0);
  route();
});
watchMap();
watchRecords(route);
route();
