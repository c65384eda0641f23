// Browses and searches a topic across its partitions, newest first.
//
// Invariant: the page says that a search is complete only if it has looked at every offset that can match. It
// names each partition that has failed, and counts the offsets that cannot be read.

const CONDITIONS = ["key", "text", "from", "until"];
// One click shows this many records, and stops reading at one of the other limits.
const BUDGET = { records: 50, bytes: 256 << 20, millis: 15000 };
// `reading.rs` has the same number.
const PARTITIONS_AT_ONCE = 16;

/**
 * The offsets from `start` to `end` of one partition are still to be searched.
 * @typedef {object} Cursor
 * @property {number} partition
 * @property {bigint} start
 * @property {bigint} end
 * @property {number} time The timestamp at `end`.
 * @property {boolean} isLate Whether the offsets follow a record that is too new. They come last.
 * @property {{time: string | null}[]} matches Found, but not shown yet.
 */

/** @param {string} name */
const searchInput = (name) => /** @type {HTMLInputElement} */ ($(`search-${name}`));

/** @param {URLSearchParams} place */
function fillSearch(place) {
  for (const name of CONDITIONS) {
    const [input, value] = [searchInput(name), place.get(name) ?? ""];
    input.value = value && input.type === "datetime-local" ? localTime(Number(value))?.slice(0, -4) ?? "" : value;
  }
}

function typedConditions() {
  return Object.fromEntries(CONDITIONS.filter((name) => searchInput(name).value).map((name) => {
    const { type, value } = searchInput(name);
    // The last second belongs to the range.
    return [name, type === "datetime-local" ? new Date(value).getTime() + (name === "until" ? 999 : 0) : value];
  }));
}

/** The newest comes first, and a match before a cursor that has to read. @param {Cursor} one @param {Cursor} other */
function byTurn(one, other) {
  const [own, others] = [one, other].map(({ matches, time }) => (matches.length ? Number(matches[0].time) : time));
  return Number(one.isLate) - Number(other.isLate) || others - own || other.matches.length - one.matches.length;
}

class Search {
  /** @type {Cursor[]} */
  cursors = [];
  /** The error of each partition that has failed since the last click. @type {Map<number, string>} */
  failures = new Map();
  totals = { shown: 0, bytes: 0, unreadable: 0, offsets: 0n };

  /**
   * @param {URLSearchParams} place
   * @param {number[]} partitions One, or all.
   * @param {number} total The partitions of the topic.
   * @param {AbortSignal} signal Ends with the view.
   */
  constructor(place, partitions, total, signal) {
    this.query = Object.fromEntries([...place].filter(([name]) => name === "topic" || CONDITIONS.includes(name)));
    this.hasConditions = CONDITIONS.some((name) => place.has(name));
    this.scope = partitions.length > 1 ? `All ${count(partitions.length)} partitions` : `Partition ${partitions[0]}`;
    this.total = total;
    this.onlyPartition = partitions.length < total ? partitions[0] : null;
    this.unopened = new Set(partitions);
    this.signal = signal;
  }

  /** @param {number[]} partitions @param {AbortSignal} signal */
  async open(partitions, signal) {
    for (const [place, { bounds, error }] of (await ask("bounds", { ...this.query, partitions }, signal)).entries()) {
      const partition = partitions[place];
      if (error) {
        this.failures.set(partition, error);
        continue;
      }
      const [start, late, end] = /** @type {string[]} */ (bounds).map(BigInt);
      this.cursors.push({ partition, start, end: late, isLate: false, time: Infinity, matches: [] });
      this.cursors.push({ partition, start: late, end, isLate: true, time: Infinity, matches: [] });
      this.totals.offsets += end - start;
      this.unopened.delete(partition);
    }
  }

  /** @param {Cursor[]} cursors @param {AbortSignal} signal */
  async read(cursors, signal) {
    const partitions = cursors.map(({ partition }) => partition);
    const ranges = cursors.map(({ start, end }) => `${start}-${end}`);
    for (const [place, answer] of (await ask("search", { ...this.query, partitions, ranges }, signal)).entries()) {
      const cursor = cursors[place];
      if (answer.error) {
        this.failures.set(cursor.partition, answer.error);
        continue;
      }
      Object.assign(cursor, { end: BigInt(answer.reached), time: answer.time ?? cursor.time, matches: answer.matches });
      this.totals.bytes += answer.bytes;
      this.totals.unreadable += answer.unreadable;
    }
  }

  /** Those with work, in their order. */
  waiting() {
    this.cursors = this.cursors.filter(({ start, end, matches }) => start < end || matches.length > 0);
    return this.cursors.filter(({ partition }) => !this.failures.has(partition)).sort(byTurn);
  }

  /** Sends one request, or shows one record. Returns false at the end. @param {AbortSignal} signal */
  async step(signal) {
    const unopened = [...this.unopened].filter((partition) => !this.failures.has(partition));
    const waiting = this.waiting();
    const [next] = waiting;
    if (unopened.length) {
      await this.open(unopened.slice(0, PARTITIONS_AT_ONCE), signal);
    } else if (next?.matches.length) {
      $("records")?.append(itemOf(next.matches.shift(), { topic: this.query.topic, partition: next.partition }, true));
      this.totals.shown += 1;
    } else if (next) {
      const empty = waiting.filter(({ matches, isLate }) => !matches.length && isLate === next.isLate);
      await this.read(empty.slice(0, PARTITIONS_AT_ONCE), signal);
    }
    return unopened.length + waiting.length > 0;
  }

  /** Spends one budget. */
  async run() {
    const [stop, before, begun, { totals }] = [new AbortController(), { ...this.totals }, Date.now(), this];
    const hasBudget = () => totals.shown - before.shown < BUDGET.records
      && totals.bytes - before.bytes < BUDGET.bytes && Date.now() - begun < BUDGET.millis;
    let failure = "";
    this.failures.clear();
    try {
      do this.report("Stop", () => stop.abort());
      while (await this.step(AbortSignal.any([stop.signal, this.signal])) && hasBudget());
    } catch (error) {
      if (!stop.signal.aborted && error instanceof Error) failure = sentence(error.message);
    }
    this.report(this.hasConditions ? "Go on" : "Older records", () => this.run(), failure);
  }

  /** @param {Cursor | undefined} next @param {bigint} done */
  progress(next, done) {
    const [{ shown, bytes, offsets }, time] = [this.totals, next && shownTime(next.time)];
    if (!this.hasConditions) return `${plural(shown, "record")} shown.`;
    const found = this.cursors.reduce((sum, { matches }) => sum + matches.length, shown);
    const matches = plural(found, "match", "matches") + (found > shown ? `, ${count(shown)} shown` : "");
    const reach = next?.isLate ? ". The rest is newer, unless its timestamps are out of order" : time && `, back to ${time}`;
    return `${matches}. Searched ${count(done)} of ${count(offsets)} offsets (${size(bytes)})${reach ?? ""}.`;
  }

  /** A search of one partition must not pass for one of the topic. @param {boolean} isComplete */
  ending(isComplete) {
    if (this.onlyPartition === null) return isComplete && " That is all.";
    const words = isComplete ? "That is all in" : "This covers only";
    return [` ${words} partition ${this.onlyPartition}. `, link(this.query, `Search all ${count(this.total)} partitions`)];
  }

  /** @param {string} label @param {() => void} onclick */
  report(label, onclick, failure = "") {
    if (this.signal.aborted) return;
    const [[next], { offsets, unreadable }] = [this.waiting(), this.totals];
    const done = this.cursors.reduce((rest, { start, end }) => rest - (end - start), offsets);
    const [isComplete, [first]] = [this.cursors.length + this.unopened.size === 0, [...this.failures]];
    const others = this.failures.size > 1 ? ` ${plural(this.failures.size - 1, "other partition")} failed too.` : "";
    const troubles = [
      failure,
      first && sentence(`partition ${first[0]} is left out: ${first[1]}`) + others,
      unreadable > 0 && `${plural(unreadable, "offset is", "offsets are")} damaged or lost.`,
    ];
    show("records-note", `${this.scope}. The newest record is first.`);
    show("search-note", this.progress(next, done), this.ending(isComplete),
      troubles.filter(Boolean).map((words) => el("div.state.failure", withCode(words))));
    Object.assign(searchInput("bar"), { value: Number(done) / Number(offsets || 1n), hidden: !this.hasConditions || isComplete });
    Object.assign(searchInput("button"), { textContent: label, onclick, hidden: isComplete });
    searchInput("state").hidden = false;
  }
}
