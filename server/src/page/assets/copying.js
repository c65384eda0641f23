// Copies and saves a record.
//
// Invariant: the bytes come from the node, never from the screen, which cuts, indents and escapes them.

/** @param {string} base64 */
function bytesOf(base64) {
  const text = atob(base64);
  return new Uint8Array(text.length).map((_, place) => text.charCodeAt(place));
}

/** @param {string} name @param {BlobPart} content */
function saveFile(name, content) {
  const href = URL.createObjectURL(new Blob([content], { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60000);
  return "Saved.";
}

/** @param {string} text */
async function copyText(text) {
  if (isSecureContext) return navigator.clipboard.writeText(text);
  // Without TLS, a page on another machine has only this older way.
  document.oncopy = (event) => {
    event.clipboardData?.setData("text/plain", text);
    event.preventDefault();
  };
  const isCopied = document.execCommand("copy");
  document.oncopy = null;
  if (!isCopied) throw new Error("the browser does not allow that. Save the value instead");
}

/** A clipboard would change bytes that are no text. @param {string} base64 */
async function copyValue(base64) {
  const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytesOf(base64));
  const isText = !text.includes("\ufffd") && !text.includes("\0");
  await copyText(isText ? text : base64);
  return isText ? "Copied." : "Copied as Base64.";
}

/** @param {{topic: string, partition: number | string, offset: string}} place @param {boolean} hasValue */
function recordButtons(place, hasValue) {
  const [name, note] = [`${place.topic}-${place.partition}-${place.offset}`, el("output.faint")];
  /** @param {string} label @param {(record: {value: string}) => string | Promise<string>} use */
  const button = (label, use) => Object.assign(el("button", label), {
    onclick: async () => {
      note.textContent = "Reading\u2026";
      const read = ask("record", place, new AbortController().signal);
      note.textContent = await read.then(use).catch((error) => sentence(error.message));
    },
  });
  const source = { topic: place.topic, partition: Number(place.partition) };
  return el("div.actions", note,
    hasValue && button("Copy value", ({ value }) => copyValue(value)),
    hasValue && button("Save value", ({ value }) => saveFile(`${name}.bin`, bytesOf(value))),
    button("Save record", (record) => saveFile(`${name}.json`, JSON.stringify({ ...source, ...record }, null, 2))));
}
