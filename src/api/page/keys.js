// @ts-check
// The entries of a space or any other prefix, as a table that fills in the background.

import { asking, el, heading, link, note, pager, soft } from "./dom.js";
import { lacking, paging } from "./entries.js";
import { meant, to, typed } from "./places.js";
import { spaceOf } from "./reading.js";
import { Scan } from "./scan.js";
import { Sheet } from "./sheet.js";
import { SheetView } from "./sheet-view.js";
import * as show from "./shown.js";
import { authorizedMember } from "./token.js";

/** @import { View } from "./app.js" */
/** @import { Member } from "./member.js" */
/** @import { Place } from "./places.js" */
/** @import { Item } from "./reading.js" */
/** @typedef {{id: number, credentials: URL, chain: string, sheet: Sheet, scan: Scan}} Reading */

/** The last table, so that the Back button need not read it again. @type {Reading | null} */
let last = null;

/** @param {Member} member @param {Place} place @returns {Reading} */
function readingFor({ genesis: { chain } }, { subject, options }) {
  const credentials = authorizedMember();
  const isSame = last?.id === history.state && last?.credentials === credentials;
  if (isSame && last?.chain === chain && !last.scan.error) return last;
  const sheet = new Sheet();
  const take = (/** @type {Item} */ item) => {
    sheet.add(item);
    if (sheet.isFull) scan.stop();
  };
  const scan = new Scan([subject], take, paging(options));
  last = { id: Math.random(), credentials, chain, sheet, scan };
  history.replaceState(last.id, "");
  return last;
}

/** @type {View} */
export async function keys(member, place) {
  if (member.genesis.application !== "records") return lacking(member, "Records");
  const { subject } = place;
  const { space, proved } = await spaceOf(member, subject);
  member.signal.throwIfAborted();
  const reading = readingFor(member, place);
  const { scan, sheet } = reading;
  // A value that is erased in the meantime must not reappear.
  if (!space || space.forgettable) last = null;
  if (scan.phase !== "done" && !sheet.isFull && scan.count === 0) {
    await new Promise((resolve) => {
      scan.onChange = () => (scan.count > 0 || scan.phase !== "reading") && resolve(null);
      scan.run(member).then(resolve);
    });
    member.signal.throwIfAborted();
    if (scan.error && scan.count === 0) throw scan.error;
  } else if (scan.phase === "reading") scan.run(member);

  const isSpace = space?.prefix.length === subject.length;
  const kind = isSpace ? "Space" : "Keys that begin with";
  const isDenied = scan.denied.length > 0;
  const field = { id: "prefix", "aria-label": "Prefix", placeholder: "Keys that begin with…" };
  const list = (/** @type {string} */ prefix) => location.assign(to("keys", meant(prefix)));
  const top = [
    el(
      "div",
      { class: "title" },
      subject.length > 0 ? heading(kind, show.prefix(subject)) : heading("", "All records"),
      space && proved && pager({ "Writers, rules and usage": to("space", space.prefix) }),
    ),
    (!isSpace || isDenied) && asking({ ...field, value: typed(subject) }, "List", list),
  ];
  if (isDenied) {
    const how = ["Enter a prefix that they cover, or ", link(to("spaces"), "choose a space"), "."];
    return [...top, note("open", "Your credentials do not cover all of these keys.", how)];
  }
  const view = new SheetView(member, place, sheet, scan);
  await view.select();
  const examples = ["paid", "=paid", "!=paid", ">1000.50", "2026-01..2026-03"];
  const codes = examples.flatMap((it, i) => [i > 0 && ", ", el("code", {}, it)]);
  return [
    ...top,
    view.element,
    el("p", {}, soft("A column's filter can be, for example, ", codes, ".")),
  ];
}
