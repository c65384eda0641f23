// Shows records, and opens the list of them that the address names.
//
// Invariant: a record is shown as it is stored, but for what `needle.rs` undoes in a search. JSON is never
// parsed for that, and offsets stay strings or BigInts, so that no number loses a digit.

// Deeper levels of JSON get no more indentation, or a small record could become a huge text.
const DEEPEST = 16;
const GAPS = {
  compacted: ["", "removed by compaction"],
  deleted: ["", "deleted"],
  lost: ["warning", "given up by a repair"],
  damaged: ["failure", "damaged. The page of the cluster says what helps"],
  skipped: ["", "not shown, because they came too fast"],
  paused: ["", "not shown, because they came during the pause"],
};

// Shows the escapes of letters as letters. Those of quotes and of invisible characters stay.
function spelledOut(string) {
  return string.replace(/\\ud[89ab][\da-f]{2}\\u[\da-f]{4}|\\u[\da-f]{4}|\\./gi, (escape) => {
    if (escape.length === 2) return escape;
    const letter = String.fromCharCode(...escape.slice(2).split(/\\u/i).map((unit) => parseInt(unit, 16)));
    return /[\p{C}\p{Z}"\\]/u.test(letter) ? escape : letter;
  });
}

// A browser would hide these control characters.
function withPictures(text) {
  const picture = (letter) => (letter === "\x7f" ? "\u2421" : String.fromCharCode(0x2400 + letter.charCodeAt(0)));
  return text.replace(/[\0-\x08\v\f\x0e-\x1f\x7f]/g, picture);
}

function indented(json) {
  let depth = 0;
  const line = () => "\n" + "  ".repeat(Math.max(0, Math.min(depth, DEEPEST)));
  return json.replace(/"(?:[^"\\]|\\.)*"?|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") return (depth++, token + line());
    if (token === "}" || token === "]") return (depth--, line() + token);
    if (token.startsWith('"')) return spelledOut(token);
    return token === "," ? "," + line() : token === ":" ? ": " : token.trim() && token;
  });
}

function hexDump(hex) {
  const letter = (pair) => (pair >= "20" && pair < "7f" ? String.fromCharCode(parseInt(pair, 16)) : ".");
  const columns = $("records").clientWidth < 650 ? 8 : 16;
  return hex.match(new RegExp(`.{1,${columns * 2}}`, "g")).map((row, place) => {
    const [pairs, start] = [row.match(/../g), (place * columns).toString(16).padStart(3, "0")];
    return `${start}  ${pairs.join(" ").padEnd(columns * 3)} ${pairs.map(letter).join("")}`;
  }).join("\n");
}

// A key, a value or a part of a header. Only a value gets a block of its own.
function fieldOf(field, { isBlock, isJson } = {}) {
  if (!field || !field.bytes) return el("i", field ? "empty" : "null");
  const { text, hex, bytes, shown } = field;
  const cut = shown < bytes && el("i", ` cut after ${size(shown)} of ${size(bytes)}`);
  if (!isBlock) return [hex && el("i", "hex "), el("code", hex ? hex.match(/../g).join(" ") : withPictures(text)), cut];
  return [folded(hex ? el("pre.hex", hexDump(hex)) : el("pre", withPictures(isJson ? indented(text) : text))), cut];
}

function folded(block) {
  if (block.textContent.length <= 800 && block.textContent.split("\n").length <= 12) return block;
  const button = el("button.fold");
  button.onclick = () => {
    button.ariaExpanded = String(!block.classList.toggle("folded"));
    button.textContent = button.ariaExpanded === "true" ? "Fold" : "Unfold";
  };
  button.click();
  return [block, button];
}

// The part of a record that a search has found.
function excerptOf({ part, at, text, hex, hasEarlier, hasLater }) {
  const pairs = (piece) => piece.match(/../g)?.join(" ");
  const [before, found, after] = hex ? hex.map(pairs) : text.map(withPictures);
  const pieces = [hasEarlier && "\u2026", before, el("mark", found), after, hasLater && "\u2026"];
  return [el("code", joined(pieces, hex ? " " : "")), el("i", ` in the ${part}, at byte ${count(at)}`, hex && ", in hex")];
}

// `source` is its topic and its partition. A record from a search links to its neighbours.
function itemOf(item, source, isFound) {
  if (item.gap) {
    const [[tone, why], first, last] = [GAPS[item.why], BigInt(item.gap[0]), BigInt(item.gap[1]) - 1n];
    return el(`li.card.gap.${tone}`, first === last ? `Offset ${first}` : `Offsets ${first} to ${last}`, `: ${why}.`);
  }
  if (item.transaction?.endsWith("marker")) {
    return el("li.card.gap", `Offset ${item.offset}: a transaction ${item.transaction === "commit-marker" ? "commits" : "aborts"}.`);
  }
  const fate = { aborted: "aborted", unstable: "waits for an open transaction" }[item.transaction];
  const time = item.time && (shownTime(Number(item.time)) ?? `${item.time} ms`);
  const headers = item.headers.map(([name, value]) => el("div", fieldOf(name), el("code", ": "), fieldOf(value)));
  return el("li.card.record",
    el("div.top",
      isFound && link({ ...source, offset: item.offset }, `partition ${source.partition}`),
      el("b.mono", item.offset), fate && el("b.fate", fate), el("span.faint", time),
      recordButtons({ ...source, offset: item.offset }, Boolean(item.value))),
    el("dl",
      item.excerpt && [el("dt", "match"), el("dd.excerpt", excerptOf(item.excerpt))],
      el("dt", "key"), el("dd.key", fieldOf(item.key)),
      headers.length > 0 && [el("dt", "headers"),
        el("dd.headers", headers, item.moreHeaders > 0 && el("i", `and ${count(item.moreHeaders)} more`))],
      el("dt", "value"), el("dd.value", fieldOf(item.value, { isBlock: true, isJson: item.isJson }))));
}

function describeOffsets([first, next]) {
  return first === next ? "The partition is empty." : `The partition has the offsets ${first} to ${BigInt(next) - 1n}.`;
}

async function showRecords(source, place, signal) {
  const start = ["offset", "time", "before"].find((name) => place.has(name));
  const { offsets, covered, items } = await ask("records", { ...source, ...(start && { [start]: place.get(start) }) }, signal);
  const isForward = start === "offset" || start === "time";
  const order = items.length ? (isForward ? "" : " The newest record is first.") : " No record is that late.";
  show("records-note", describeOffsets(offsets), offsets[0] !== offsets[1] && (items.length > 0 || isForward) && order);
  $("records").replaceChildren(...(isForward ? items : items.reverse()).map((item) => itemOf(item, source)));
  show("records-more", joined([
    covered[0] !== offsets[0] && link({ ...source, before: covered[0] }, "Older records"),
    covered[1] !== offsets[1] && link({ ...source, offset: covered[1] }, "Newer records"),
  ], " \u00b7 "));
}

function showInputs() {
  for (const id of ["offset", "time"]) $(id).hidden = $(id).disabled = $("start").value !== id;
  $("time-zone").hidden = $("time").hidden;
  if ($("start").value !== "newest") $("partition").value ||= 0;
}

// Fills the form from the address, and shows the records that it names.
function openRecords(place, { mayRead, topic }, signal) {
  const source = { topic: place.get("topic"), partition: place.get("partition") ?? 0 };
  const isOne = topic.partitions === 1 || ["partition", "offset", "time", "live", "before"].some((name) => place.has(name));
  $("seek").hidden = $("search").hidden = !mayRead;
  $("partition").value = isOne ? source.partition : "";
  $("search-state").hidden = $("live-state").hidden = true;
  fillSearch(place);
  $("start").value = ["offset", "time", "live"].find((name) => place.has(name)) ?? "newest";
  $("offset").value = place.get("offset") ?? 0;
  $("time").value = localTime(Number(place.get("time") ?? Date.now() - 600000))?.slice(0, -4) ?? "";
  showInputs();
  ["records", "records-more"].forEach((id) => show(id));
  show("records-note", mayRead ? "Reading\u2026" : "The records need the permission Read on the topic.");
  const fail = (error) => signal.aborted || show("records-note", el("span.state.failure", withCode(sentence(error.message))));
  if (!mayRead) return;
  // On a narrow screen, the tables come first, and would hide the records that the address asks for.
  if (place.size > 1) $("records-section").scrollIntoView({ block: "nearest" });
  const partitions = isOne ? [Number(source.partition)] : [...Array(topic.partitions).keys()];
  if (!isOne || CONDITIONS.some((name) => place.has(name))) new Search(place, partitions, topic.partitions, signal).run();
  else if (place.has("live")) new LiveView(source, signal).run(fail);
  else showRecords(source, place, signal).catch(fail);
}

function watchRecords(reload) {
  for (const id of ["time-zone", "search-zone"]) show(id, `${OFFSET_FORMAT.resolvedOptions().timeZone} time`);
  $("start").addEventListener("change", () => {
    showInputs();
    if (["newest", "live"].includes($("start").value)) $("seek").requestSubmit();
  });
  const go = (event, more) => {
    event.preventDefault();
    const [topic, partition] = [new URLSearchParams(location.hash.slice(1)).get("topic"), $("partition").valueAsNumber];
    const hash = "#" + new URLSearchParams({ topic, ...(partition >= 0 && { partition }), ...more });
    if (hash === location.hash) reload();
    else location.hash = hash;
  };
  $("seek").addEventListener("submit", (event) => {
    const starts = { offset: $("offset").value, time: new Date($("time").value).getTime(), live: 1 };
    const start = $("start").value;
    go(event, start in starts && { [start]: starts[start] });
  });
  $("search").addEventListener("submit", (event) => go(event, typedConditions()));
}
