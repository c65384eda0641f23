// Builds elements, formats numbers, and asks the server. The files in this folder are served as one script.
//
// Invariant: whatever comes from the server enters the page as a text node, never as markup.

const $ = (id) => document.getElementById(id);

// Characters that hide, or that turn the text around them, are shown as escapes.
const HIDDEN = /[\0-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff]/g;
const plain = (text) => text.replace(HIDDEN, (it) => "\\u" + it.charCodeAt(0).toString(16).padStart(4, "0"));

// el("p.card.note", "text", child). A child that is null or false is left out.
function el(kind, ...children) {
  const [tag, ...classes] = kind.split(".");
  const element = document.createElement(tag);
  element.classList.add(...classes.filter(Boolean));
  const wanted = children.flat(Infinity).filter((it) => it != null && it !== false);
  element.append(...wanted.map((it) => (it instanceof Node ? it : plain(String(it)))));
  return element;
}

// A link to a view of this page.
function link(place, ...children) {
  return Object.assign(el("a", children), { href: "#" + new URLSearchParams(place) });
}

// Changes only what differs, so that a refresh keeps the focus and the selected text.
function show(id, ...children) {
  const patch = (old, fresh) => {
    const [olds, news] = [[...old.childNodes], [...fresh.childNodes]];
    olds.slice(news.length).forEach((it) => it.remove());
    news.forEach((it, place) => {
      if (!olds[place]) old.append(it);
      else if (olds[place].cloneNode().isEqualNode(it.cloneNode())) patch(olds[place], it);
      else olds[place].replaceWith(it);
    });
  };
  patch($(id), el("div", children));
}

const UNKNOWN = "\u2013";
const count = (number) => (number == null ? UNKNOWN : number.toLocaleString("en"));
const plural = (number, one, many = one + "s") => `${count(number)} ${number === 1 ? one : many}`;
const rate = (number) => (number > 0 && number < 10 ? number.toFixed(1) : count(number && Math.round(number)));
const joined = (items, between) => items.filter(Boolean).flatMap((it, place) => (place ? [between, it] : [it]));

function size(bytes) {
  if (bytes == null) return UNKNOWN;
  if (bytes < 1024) return `${bytes} B`;
  const power = Math.min(Math.floor(Math.log2(bytes) / 10), 5);
  return `${(bytes / 1024 ** power).toFixed(1)} ${"KMGTP"[power - 1]}iB`;
}

const counted = (number, one, many = one + "s") => [number === 1 ? one : many, count(number)];

// Each figure is a label, a value, and maybe a class.
function figures(id, list) {
  show(id, list.filter(Boolean).map(([label, value, tone]) => el(`div.${tone || ""}`, el("dt", label), el("dd", value))));
}

async function ask(what, query, signal) {
  // An address with a password in it cannot be the base of a request.
  const url = new URL(`page/${what}?${new URLSearchParams(query)}`, location.origin + location.pathname);
  let response, text;
  try {
    response = await fetch(url, { signal: AbortSignal.any([signal, AbortSignal.timeout(20000)]) });
    text = await response.text();
  } catch {
    throw new Error("this node does not answer. Start it, or open the page of another node");
  }
  signal.throwIfAborted();
  if (response.ok) return JSON.parse(text);
  const isJson = response.headers.get("Content-Type") === "application/json";
  throw Object.assign(new Error(isJson ? JSON.parse(text).error : text.trim()), { status: response.status });
}

const sentence = (text) => `${text[0]?.toUpperCase() ?? ""}${text.slice(1)}.`;

// The server marks commands and flags with backticks. Any other backtick may belong to a name.
const COMMAND = /`((?:stonelog|log-repair|ulimit|--)[^`]*)`/g;
const withCode = (words) => words.split(COMMAND).map((part, place) => (place % 2 ? el("code", part) : part));

// The time in the zone of the browser, as an input of the type `datetime-local` has it.
function localTime(millis) {
  const date = new Date(millis);
  const shifted = new Date(millis - date.getTimezoneOffset() * 60000);
  return isNaN(shifted) ? null : shifted.toISOString().slice(0, -1);
}

const OFFSET_FORMAT = new Intl.DateTimeFormat("en", { timeZoneName: "longOffset" });

// The same for people. Its zone is an offset, because that can change with the season.
function shownTime(millis) {
  const time = localTime(millis);
  if (!time) return null;
  const zone = OFFSET_FORMAT.formatToParts(millis).find(({ type }) => type === "timeZoneName").value;
  return `${time.replace("T", " ")} ${zone.replace("GMT", "UTC")}`;
}

// Runs `work` again and again until the signal. A hidden tab asks for nothing.
async function repeat(millis, signal, work) {
  while (!signal.aborted) {
    await work();
    await new Promise((wake) => setTimeout(wake, millis));
    while (document.hidden) {
      await new Promise((wake) => document.addEventListener("visibilitychange", wake, { once: true }));
    }
  }
}
