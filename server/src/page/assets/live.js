// Watches the new records of one partition.
//
// Invariant: nothing in the list moves during a pause. Records that are left out leave a gap that says why.

// The list keeps this many records.
const LIVE_RECORDS = 100;

class LiveView {
  /** The first offset that is not shown yet. @type {string | null} */
  since = null;
  isPaused = false;
  /** Why the next answer may leave records out. */
  gapReason = "skipped";

  /** @param {{topic: string, partition: string}} source @param {AbortSignal} signal Ends with the view. */
  constructor(source, signal) {
    this.source = source;
    this.signal = signal;
  }

  /** @param {(error: Error) => void} fail */
  run(fail) {
    this.setPaused(false);
    $("live-state")?.removeAttribute("hidden");
    repeat(1000, this.signal, () => this.isPaused || this.poll().catch(fail));
  }

  /** @param {boolean} isPaused */
  setPaused(isPaused) {
    this.isPaused = isPaused;
    if (isPaused) {
      this.gapReason = "paused";
      show("records-note", el("b", "Paused. "), "The newest record is first.");
    }
    const button = /** @type {HTMLButtonElement} */ ($("live-button"));
    button.textContent = isPaused ? "Resume" : "Pause";
    button.onclick = () => this.setPaused(!isPaused);
  }

  async poll() {
    const { since } = this;
    const { offsets, covered, items } = await ask("records", { ...this.source, since: since ?? 0 }, this.signal);
    if (this.isPaused) return;
    if (since && BigInt(covered[0]) > BigInt(since)) items.unshift({ gap: [since, covered[0]], why: this.gapReason });
    this.since = covered[1];
    this.gapReason = "skipped";
    show("records-note", el("b", "Live. "), describeOffsets(offsets), " The newest record is first.");
    const list = /** @type {HTMLElement} */ ($("records"));
    for (const item of items) list.prepend(itemOf(item, this.source));
    [...list.children].slice(LIVE_RECORDS).forEach((old) => old.remove());
  }
}
