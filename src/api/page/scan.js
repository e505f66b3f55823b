// @ts-check
// Reads all entries under some prefixes in the background, and says how much it has covered.
//
// Members have no index of values, so tables, searches and the check of a document all read the
// entries page by page. All pages are from one state of the ledger.

import { AccessError } from "./access.js";
import { bytes, join } from "./bytes.js";
import { closingOf, endOf, isClosed } from "./closed.js";
import { button, el, nodes, renew, soft } from "./dom.js";
import { ProofError } from "./errors.js";
import { breathe, openAll, readPage } from "./reading.js";
import * as show from "./shown.js";

/** @import { Closing } from "./answers.js" */
/** @import { Content } from "./dom.js" */
/** @import { Member } from "./member.js" */
/** @import { ProvedPage } from "./proofs.js" */
/** @import { Gap, Item, Page } from "./reading.js" */

/** The page does not respond while it verifies a proof, so this is below the members' limit. */
const PAGE_ENTRIES = 500;
/** Each forgettable value needs a request, so entries are opened in small groups. */
const OPENED_AT_ONCE = 25;
const PREFIXES_NAMED = 5;
/** @type {Record<Gap, string>} */
const GAPS = {
  encrypted: "encrypted",
  forgotten: "erased",
  unavailable: "missing at this member",
  not_kept: "no longer retained",
  deleted: "deleted",
};

export class Scan {
  /** @type {"reading" | "stopped" | "done"} */
  phase = "stopped";
  /** Why it stopped, if a request failed. @type {Error | null} */
  error = null;
  count = 0;
  /** How many values could not be read. @type {Map<Gap, number>} */
  gaps = new Map();
  /** @type {Closing[]} */
  closings = [];
  /** The prefixes that the credentials do not cover. @type {Uint8Array[]} */
  denied = [];
  /** The first proof, or null once a page had none. @type {ProvedPage | null | undefined} */
  proved;
  /** Called whenever there is something new to show. */
  onChange = () => {};
  #prefixes;
  #take;
  #isStateRetained;
  #runs = 0;

  /**
   * @param {Uint8Array[]} prefixes In ascending order.
   * @param {(item: Item) => void} take It may call `stop`.
   * @param {{from?: Uint8Array, at?: number}} start The first key, and the height of the state.
   */
  constructor(prefixes, take, { from = bytes(""), at } = {}) {
    this.#prefixes = [...prefixes];
    this.#take = take;
    this.#isStateRetained = at === undefined;
    this.isFromStart = from.length === 0;
    this.from = from;
    this.height = at;
  }

  stop() {
    if (this.phase === "reading") this.phase = "stopped";
    this.#runs++;
    this.onChange();
  }

  /** Starts or continues, until the reader leaves the view. @param {Member} member */
  async run(member) {
    const run = ++this.#runs;
    const isCurrent = () => run === this.#runs && !member.signal.aborted;
    [this.phase, this.error] = ["reading", null];
    this.onChange();
    try {
      while (isCurrent() && this.#prefixes.length > 0) await this.#step(member, isCurrent);
      if (isCurrent()) this.phase = "done";
    } catch (error) {
      if (!isCurrent()) return;
      [this.phase, this.error] = ["stopped", /** @type {Error} */ (error)];
      // These replace the whole view, as they would have before it was shown.
      if (error instanceof ProofError || error instanceof AccessError) {
        dispatchEvent(new CustomEvent("viewfailed", { detail: error }));
      }
    }
    if (isCurrent()) this.onChange();
  }

  /** @param {Member} member @param {() => boolean} isCurrent */
  async #step(member, isCurrent) {
    const page = await this.#nextPage(member);
    if (!isCurrent()) return;
    let next = null;
    if ("closing" in page) {
      this.closings.push(page.closing);
      next = endOf(page.closing);
    } else if ("denied" in page) this.denied.push(page.denied);
    else {
      this.height ??= page.height;
      if (this.proved === undefined || !page.proved) this.proved = page.proved;
      for (let i = 0; i < page.entries.length; i += OPENED_AT_ONCE) {
        await breathe();
        for (const item of await openAll(member, page.entries.slice(i, i + OPENED_AT_ONCE))) {
          if (!isCurrent()) return;
          this.count++;
          this.from = join([item.key, [0]]);
          if (item.gap) this.gaps.set(item.gap, (this.gaps.get(item.gap) ?? 0) + 1);
          this.#take(item);
        }
        if (!isCurrent()) return;
        this.onChange();
      }
      next = /** @type {Uint8Array | null} */ (page.next);
    }
    if (!next) this.#prefixes.shift();
    this.from = next ?? bytes("");
  }

  /**
   * @param {Member} member
   * @returns {Promise<Page | {closing: Closing} | {denied: Uint8Array}>}
   */
  async #nextPage(member) {
    const [[prefix], { from, height }] = [this.#prefixes, this];
    const at = height === undefined || this.#isStateRetained ? null : { height };
    const query = { name: /** @type {const} */ ("list"), prefix, from, limit: PAGE_ENTRIES, at };
    try {
      return await readPage(member, query, at ? undefined : height);
    } catch (error) {
      const { code } = /** @type {any} */ (error);
      if (code === "forbidden") return { denied: prefix };
      if (isClosed(error)) return closingOf((it) => member.page(it), query, error);
      if (code !== "pruned" || at || height === undefined) throw error;
      // A member retains a state only briefly. After that, the keys' histories give the same list.
      this.#isStateRetained = false;
      return this.#nextPage(member);
    }
  }
}

/** @param {number} amount */
export const entries = (amount) => `${show.number(amount)} ${amount === 1 ? "record" : "records"}`;

/** @param {Uint8Array[]} all @returns {Content} */
function named(all) {
  const shown = all.slice(0, PREFIXES_NAMED);
  const names = shown.flatMap((it, i) => [i > 0 && ", ", show.prefix(it, show.BRIEF)]);
  return [...names, all.length > shown.length && ` and ${all.length - shown.length} more`];
}

/** Says what a scan has covered and left out. @param {Scan} scan @param {string} verb */
function coverage({ phase, error, count, height, gaps, closings, denied, isFromStart }, verb) {
  const block = height !== undefined && [", as of block ", show.blockLink(height)];
  const isWhole = closings.length + denied.length === 0 && isFromStart && count > 1;
  const leads = {
    reading: [`${verb} ${entries(count)} so far…`],
    stopped: [el("strong", {}, `${verb} only the first ${entries(count)}`), block, "."],
    done: [`${verb} ${isWhole ? "all " : ""}${entries(count)}`, block, "."],
  };
  const unread = [...gaps].map(([gap, amount]) => `${show.number(amount)} ${GAPS[gap]}`);
  return nodes([
    ...leads[phase],
    error && [" The next request failed: ", show.words(error.message), "."],
    unread.length > 0 && ` Values that cannot be read here: ${unread.join(", ")}.`,
    closings.length > 0 && " Closed keys have moved to archives and are left out: ",
    named(closings.map((it) => it.prefix)),
    closings.length > 0 && ".",
    denied.length > 0 && " Your credentials do not cover all keys under ",
    named(denied),
    denied.length > 0 && ".",
  ]);
}

/**
 * Returns a line that shows a scan's progress, with a button to stop or continue it.
 * @param {Member} member @param {Scan} scan @param {string} verb For example, "Searched".
 */
export function progressOf(member, scan, verb) {
  const [bar, said] = [el("progress", { "aria-label": "Progress" }), soft()];
  said.role = "status";
  const toggle = button("Stop", () => (scan.phase === "reading" ? scan.stop() : scan.run(member)));
  const element = el("div", { class: "row progress" }, bar, said, toggle);
  const update = (mayContinue = true) => {
    const isReading = scan.phase === "reading";
    // A screen reader waits with its announcement until the count has stopped changing.
    said.ariaBusy = String(isReading);
    renew(said, coverage(scan, verb));
    bar.hidden = !isReading;
    toggle.hidden = scan.phase === "done" || !mayContinue;
    const label = isReading ? "Stop" : "Continue";
    if (toggle.textContent !== label) toggle.textContent = label;
  };
  return { element, update };
}
