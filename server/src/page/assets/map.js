// Draws the map: a row for each node, and a column for each partition. Long rows wrap into bands.
//
// Invariant: no state shows by its colour alone. Each has a shape, and a name in the legend.

// By the letters of `partitions.rs`. A leader has a capital letter.
const STATES = {
  G: { name: "leader", colour: "leader" },
  g: { name: "in sync", colour: "copy" },
  b: { name: "behind", colour: "warn", shape: "half", tone: "warning" },
  a: { name: "arriving", colour: "move", shape: "up", tone: "note" },
  l: { name: "leaving", colour: "move", shape: "down", tone: "note" },
  h: { name: "healing", colour: "heal", shape: "plus", tone: "warning" },
  f: { name: "fenced", colour: "heal", shape: "frame", tone: "warning" },
  x: { name: "damaged", colour: "bad", shape: "cross", tone: "failure" },
  d: { name: "down", colour: "gone", shape: "slash", tone: "warning" },
  u: { name: "unknown", colour: "gone", shape: "frame", tone: "warning" },
  "!": { name: "no leader", colour: "bad", shape: "bar" },
};
const stateOf = (letter) => STATES[letter] ?? STATES[letter.toLowerCase()];
const hasLeader = (letters) => /[A-Z]/.test(letters);
const MAP = { gutter: 58, title: 19, between: 9, gap: 10, font: "12px system-ui, sans-serif" };

// What the map shows now: the cluster, and where each run of columns is.
const mapped = { cluster: null, runs: [], cell: null };

function palette() {
  const [style, known] = [getComputedStyle(document.documentElement), {}];
  return (name) => (known[name] ??= style.getPropertyValue(`--${name}`));
}

function pen(canvas, width, height) {
  // Browsers refuse a much larger canvas.
  const scale = Math.min(devicePixelRatio, 16000 / height);
  [canvas.width, canvas.height] = [Math.round(width * scale), Math.round(height * scale)];
  const context = canvas.getContext("2d");
  context.scale(scale, scale);
  return context;
}

function drawCell(context, colour, letter, x, y, width, height) {
  const { shape, colour: name = "empty" } = stateOf(letter) ?? {};
  const path = (...points) => points.forEach(([across, down], place) =>
    context[place ? "lineTo" : "moveTo"](x + across * width, y + down * height));
  context.beginPath();
  context.fillStyle = colour(name);
  if (shape === "up") path([0, 1], [0.5, 0], [1, 1]);
  else if (shape === "down") path([0, 0], [0.5, 1], [1, 0]);
  else if (shape === "half") path([0, 0.4], [1, 0.4], [1, 1], [0, 1]);
  else if (shape === "bar") path([0, 0.35], [1, 0.35], [1, 0.65], [0, 0.65]);
  else context.roundRect(x, y, width, height, width > 9 ? 2 : 0);
  context.fill();
  context.beginPath();
  context.fillStyle = context.strokeStyle = colour("paper");
  context.lineWidth = width > 9 ? 1.5 : 1;
  if (shape === "frame") context.fillRect(x + 1.5, y + 1.5, width - 3, height - 3);
  if (shape === "slash" || shape === "cross") path([0.2, 0.8], [0.8, 0.2]);
  if (shape === "cross") path([0.2, 0.2], [0.8, 0.8]);
  if (shape === "plus") [[[0.5, 0.2], [0.5, 0.8]], [[0.15, 0.5], [0.85, 0.5]]].forEach((line) => path(...line));
  if (shape) context.stroke();
}

// Splits the topics into runs of columns. Only a few topics get the room for their whole name.
function layOut(topics, rows, width, measure) {
  const total = topics.reduce((sum, topic) => sum + topic.partitions.length, 0);
  const step = Math.max(6, Math.min(20, Math.floor(Math.sqrt((width * 150) / (total * rows || 1)))));
  const [cell, isCrowded] = [{ width: step, height: Math.max(step, 12) }, topics.length > 60];
  const [band, runs] = [MAP.title + rows * cell.height + MAP.between, []];
  let [x, y] = [MAP.gutter, 0];
  for (const { name, partitions } of topics) {
    const label = isCrowded ? 0 : Math.min(measure(name), 170);
    for (let first = 0; first < partitions.length; ) {
      const wanted = Math.max(label, Math.min((partitions.length - first) * step, width / 4));
      if (x > MAP.gutter && x + wanted > width) [x, y] = [MAP.gutter, y + band];
      const columns = partitions.slice(first, first + Math.max(1, Math.floor((width - x) / step)));
      const room = Math.max(label, columns.length * step);
      runs.push({ name, columns, x, y: y + MAP.title, room });
      [first, x] = [first + columns.length, x + Math.ceil(room) + (isCrowded ? 2 : MAP.gap)];
    }
  }
  return { runs, cell, height: runs.length ? y + band - MAP.between + 4 : 0 };
}

function fitted(context, text, room) {
  if (context.measureText(text).width <= room) return text;
  let kept = Math.min(text.length, Math.floor(room / 4));
  while (kept > 3 && context.measureText(text.slice(0, kept) + "\u2026").width > room) kept--;
  return kept > 3 ? text.slice(0, kept) + "\u2026" : "";
}

function drawMap(cluster = mapped.cluster) {
  const [canvas, colour] = [$("map"), palette()];
  if (!cluster || !canvas.clientWidth) return;
  const [{ nodes, map }, width] = [cluster, canvas.clientWidth];
  const ruler = Object.assign(canvas.getContext("2d"), { font: MAP.font });
  const { runs, cell, height } = layOut(map.topics, nodes.length, width, (it) => ruler.measureText(it).width);
  Object.assign(mapped, { cluster, runs, cell });
  canvas.style.height = `${height}px`;
  const context = Object.assign(pen(canvas, width, height), { font: MAP.font, textBaseline: "middle" });
  const space = cell.width > 9 ? 2 : 1;
  for (const { name, columns, x, y, room } of runs) {
    context.fillStyle = colour("ink");
    context.fillText(fitted(context, name, room), x, y - 10);
    nodes.forEach((node, row) => {
      context.fillStyle = colour(node.state === "down" ? "bad" : "soft");
      if (x === MAP.gutter) context.fillText(`node ${node.id}`, 0, y + (row + 0.5) * cell.height, MAP.gutter - 6);
    });
    columns.forEach(([, letters], column) => {
      const draw = (letter, top, tall) =>
        drawCell(context, colour, letter, x + column * cell.width, top, cell.width - space, tall);
      [...letters].forEach((letter, row) => draw(letter, y + row * cell.height, cell.height - space));
      if (!hasLeader(letters)) draw("!", y + nodes.length * cell.height - 3, 10);
    });
  }
  drawLegend(map, colour);
}

function drawLegend(map, colour) {
  const counts = new Map();
  for (const [, letters] of map.topics.flatMap((topic) => topic.partitions)) {
    const states = [...(hasLeader(letters) ? letters : letters + "!")].map(stateOf);
    states.forEach((state) => counts.set(state, (counts.get(state) ?? 0) + 1));
  }
  const entries = Object.entries(STATES).filter(([, state]) => counts.has(state)).map(([letter, state]) => {
    const swatch = el("canvas");
    drawCell(pen(swatch, 14, 14), colour, letter, 0, 0, 14, 14);
    return el("li", swatch, `${state.name} `, el("span", count(counts.get(state))));
  });
  $("legend").replaceChildren(...entries);
  const leftOut = map.leftOut > 0 && `And ${plural(map.leftOut, "more partition")}. Search for their topic.`;
  show("map-note", map.topics.length ? leftOut : "No partitions to show.");
}

// The partition under the pointer.
function pointed({ offsetX, offsetY }) {
  const { runs, cell, cluster } = mapped;
  const run = runs.find(({ x, y, columns }) => offsetX >= x && offsetX < x + columns.length * cell.width
    && offsetY >= y && offsetY < y + cluster.nodes.length * cell.height);
  if (!run) return null;
  const [partition, letters] = run.columns[Math.floor((offsetX - run.x) / cell.width)];
  return { topic: run.name, partition, letters };
}

function watchMap() {
  $("map").addEventListener("mousemove", (event) => {
    const it = pointed(event);
    $("map").style.cursor = it ? "pointer" : "";
    const role = (letter) => (letter !== "G" && hasLeader(letter) ? "leader and " : "") + stateOf(letter).name;
    const copies = it && [...it.letters].map((letter, row) =>
      letter !== "." && `node ${mapped.cluster.nodes[row].id} ${role(letter)}`);
    show("under", it && [el("b", `${it.topic} ${it.partition}`), ": ", joined(copies, ", ")]);
  });
  $("map").addEventListener("mouseleave", () => show("under"));
  $("map").addEventListener("click", (event) => {
    const it = pointed(event);
    if (it) location.hash = new URLSearchParams({ topic: it.topic, partition: it.partition });
  });
  addEventListener("resize", () => drawMap());
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => drawMap());
}
