// @ts-check
// Draws a small line chart of the last few minutes as SVG.
//
// The drawing stretches to its card, so the labels are HTML and keep their size on a phone.

import { el } from "./dom.js";

/** @import { Content } from "./dom.js" */
/**
 * @typedef {object} Chart
 * @property {string} title
 * @property {string} figure The current value.
 * @property {Content} caption Explains the figure.
 * @property {{name: string, values: (number | null)[]}[]} lines Oldest first. Null leaves a gap.
 * @property {(value: number) => string} write Writes a value with its unit.
 * @property {number} startMs The time of the first value.
 * @property {number} stepMs The time from one value to the next.
 * @property {boolean} [isCounter] The axis starts at the lowest value instead of zero.
 */

const [WIDTH, HEIGHT] = [600, 100];

/** @param {string} tag @param {Record<string, string | number>} attributes */
function svg(tag, attributes, /** @type {(Node | string)[]} */ ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, String(value));
  element.append(...children);
  return element;
}

/** Rounds up to 1, 2 or 5 times a power of ten, which is at least 1. @param {number} value */
function ceiling(value) {
  const power = 10 ** Math.floor(Math.log10(Math.max(value, 1)));
  return power * ([1, 2, 5].find((factor) => factor * power >= value) ?? 10);
}

/** Splits points at their gaps. @param {([number, number] | null)[]} points */
function runsOf(points) {
  /** @type {[number, number][][]} */
  const runs = [];
  for (const [i, point] of points.entries()) {
    if (!point) continue;
    if (!points[i - 1]) runs.push([]);
    runs[runs.length - 1].push(point);
  }
  return runs;
}

/** @param {Chart} chart */
export function chart({ title, figure, caption, lines, write, startMs, stepMs, isCounter }) {
  const known = lines.flatMap(({ values }) => values).filter((value) => value !== null);
  const [lowest, highest] = known.length > 0 ? [Math.min(...known), Math.max(...known)] : [0, 0];
  const bottom = isCounter ? Math.floor(lowest) : 0;
  const top = bottom + ceiling(highest - bottom);
  const count = lines[0].values.length;
  const x = (/** @type {number} */ i) => Math.round((i * WIDTH) / (count - 1));
  const y = (/** @type {number} */ value) => Math.round((HEIGHT * (top - value)) / (top - bottom));

  const shapes = lines.flatMap(({ values }, line) => {
    const runs = runsOf(values.map((value, i) => (value === null ? null : [x(i), y(value)])));
    const stroke = runs.map((run) => `M${run.join("L")}`).join("");
    // A segment of length zero has round ends, so a value without neighbours appears as a dot.
    const dots = runs.map((run) => (run.length === 1 ? `M${run[0]}h0` : "")).join("");
    const area = runs.map((run) => `M${run[0][0]},${HEIGHT}L${run.join("L")}V${HEIGHT}Z`).join("");
    return [
      ...(line === 0 ? [svg("path", { class: "area", d: area })] : []),
      svg("path", { class: `line line-${line}`, d: stroke }),
      svg("path", { class: `line dots line-${line}`, d: dots }),
    ];
  });
  const tips = lines[0].values.flatMap((first, i) => {
    if (first === null) return [];
    const when = new Date(startMs + i * stepMs).toISOString().slice(11, 19);
    const all = lines.map(({ name, values }) => `${name}: ${write(values[i] ?? 0)}`);
    const box = { x: x(i - 0.5), width: x(1), height: HEIGHT, class: "tip" };
    return [svg("rect", box, svg("title", {}, [`${when} UTC`, ...all].join("\n")))];
  });
  const minutes = Math.round((count * stepMs) / 60_000);
  const range = known.length > 0 ? `from ${write(lowest)} to ${write(highest)}` : "no data";
  const drawing = svg(
    "svg",
    {
      viewBox: `0 0 ${WIDTH} ${HEIGHT}`,
      preserveAspectRatio: "none",
      role: "img",
      "aria-label": `${title} in the last ${minutes} min: ${range}`,
    },
    svg("path", { class: "rule", d: `M0,0H${WIDTH}M0,50H${WIDTH}M0,${HEIGHT}H${WIDTH}` }),
    ...shapes,
    ...tips,
  );
  const labels = (/** @type {string} */ axis, /** @type {string[]} */ ...all) =>
    el(
      "div",
      { class: axis, "aria-hidden": "true" },
      all.map((it) => el("span", {}, it)),
    );
  return el(
    "figure",
    { class: "card chart" },
    el("figcaption", {}, el("span", {}, title), el("b", {}, figure), el("small", {}, caption)),
    labels("y-axis", write(top), write(bottom)),
    drawing,
    labels("x-axis", `${minutes} min ago`, "now"),
  );
}
