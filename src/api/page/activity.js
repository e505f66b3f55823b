// @ts-check
// The live charts of throughput, commit latency and height.
//
// A member keeps only counters, so the page samples them while the overview is open. The minutes
// before that are reconstructed from a few block headers, each of which has its time and the number
// of transactions so far. Headers say nothing about latency, so that chart starts empty.

import { chart } from "./charts.js";
import { el } from "./dom.js";
import { count, number } from "./shown.js";
import { duration, rounded } from "./units.js";

/** @import { Member } from "./member.js" */
/** @typedef {{ms: number, height: number, transactions: number}} Point */
/** @typedef {{count: number, buckets: {le_us: number, count: number}[]}} Histogram Cumulative. */

const [STEP_MS, MINUTE_MS] = [5000, 60_000];
const WINDOW_MS = 5 * MINUTE_MS;
/** A longer pause between two samples means that the overview was not open. */
const PAUSE_MS_MAX = 30_000;
/** The current throughput is the average over this time, so that it does not flicker. */
const CURRENT_MS = 15_000;
/** After a coarse first round, this many rounds of header requests refine the past. */
const [ROUNDS, HEADERS_PER_ROUND] = [4, 6];

/** The charts are redrawn in place, because the past arrives after the overview is shown. */
const panel = el("div", { class: "charts" });
/** Oldest first, by the browser's clock. @type {Point[]} */
let points = [];
/** The submissions that were answered between two samples. @type {(Histogram & {ms: number})[]} */
let latencies = [];
/** @type {{uptime_ms: number, commit_latency: Histogram} | undefined} */
let counters;

/** Takes a sample and returns the charts. @param {Member} member @param {any} health Or null. */
export function activity(member, health) {
  const { height, sequence } = member.status;
  const [now, last] = [Date.now(), points.at(-1)];
  const isContinued = last && now >= last.ms && now - last.ms < PAUSE_MS_MAX;
  const oldestMs = now - WINDOW_MS - PAUSE_MS_MAX;
  points = isContinued ? points.filter((_, i) => (points[i + 1]?.ms ?? now) > oldestMs) : [];
  points.push({ ms: now, height: Number(height), transactions: Number(sequence) });
  latencies = latencies.filter(({ ms }) => ms > oldestMs);
  if (isContinued && counters && health?.counters.uptime_ms > counters.uptime_ms) {
    latencies.push({
      ms: now,
      ...sum(health.counters.commit_latency, counters.commit_latency, -1),
    });
  }
  counters = health?.counters;
  if (!isContinued) {
    const [first] = points;
    const prepend = (/** @type {Point[]} */ past) => {
      if (points[0] !== first) return;
      points.unshift(...past.map((it) => ({ ...it, ms: Math.min(it.ms, first.ms) })));
      draw();
    };
    // If this fails, the charts start at the present. The overview reports a lasting error itself.
    pastOf(member, health ? now - Date.parse(health.time) : 0).then(prepend, () => {});
  }
  draw();
  return panel;
}

/**
 * Returns a sample of the recent blocks, oldest first.
 * @param {Member} member @param {number} aheadMs How far the browser's clock is ahead.
 */
async function pastOf(member, aheadMs) {
  const [top, lowest, startMs] = [member.status.height, member.lowest(), Date.now() - WINDOW_MS];
  /** @type {Point[]} */
  const past = [];
  let heights = [top, ...Array.from({ length: 9 }, (_, i) => Math.max(top - 4 ** i, lowest))];
  for (let round = 0; round <= ROUNDS; round++) {
    const asked = [...new Set(heights)].map((height) => member.blocks(height, 1, 0));
    for (const { height, timestamp_us: us, receipts } of (await Promise.all(asked)).flat()) {
      past.push({ ms: us / 1000 + aheadMs, height, transactions: receipts.size });
    }
    past.sort((a, b) => a.height - b.height);
    // Halve the gaps that cover most of the chart.
    const gaps = past.slice(1).map((end, i) => ({
      blocks: end.height - past[i].height,
      middle: Math.floor((end.height + past[i].height) / 2),
      ms: end.ms - Math.max(past[i].ms, startMs),
    }));
    const wide = gaps.filter(({ blocks, ms }) => blocks > 1 && ms > STEP_MS);
    heights = wide.sort((a, b) => b.ms - a.ms).map(({ middle }) => middle);
    heights = heights.slice(0, HEADERS_PER_ROUND);
  }
  return past;
}

/** Returns a counter's value at a time. @param {"height" | "transactions"} counter */
function valueAt(counter, /** @type {number} */ ms) {
  const next = points.findIndex((point) => point.ms > ms);
  if (next === 0) return null;
  if (next < 0) return points[points.length - 1][counter];
  const [before, after] = [points[next - 1], points[next]];
  // A single block changes the counter at one moment, not gradually.
  if (after.height - before.height <= 1) return before[counter];
  const fraction = (ms - before.ms) / (after.ms - before.ms);
  return before[counter] + fraction * (after[counter] - before[counter]);
}

/** Returns the transactions per second in a period. @param {number} endMs @param {number} ms */
function throughput(endMs, ms) {
  const startMs = Math.max(endMs - ms, points[0].ms);
  const [before, after] = [valueAt("transactions", startMs), valueAt("transactions", endMs)];
  if (before === null || after === null || startMs >= endMs) return null;
  return (1000 * Math.max(after - before, 0)) / Math.max(endMs - startMs, 1000);
}

/** @param {Histogram} a @param {Histogram} b @returns {Histogram} */
function sum(a, b, sign = 1) {
  return {
    count: a.count + sign * b.count,
    buckets: a.buckets.map((it, i) => ({ ...it, count: it.count + sign * b.buckets[i].count })),
  };
}

/** Adds up the samples of a period. @param {number} endMs @param {number} ms */
function latencyIn(endMs, ms) {
  /** @type {Histogram[]} */
  const [first, ...rest] = latencies.filter((it) => it.ms > endMs - ms && it.ms <= endMs);
  return first && rest.reduce((total, it) => sum(total, it), first);
}

/**
 * Estimates a quantile in milliseconds by interpolating within its bucket, as Prometheus does.
 * @param {Histogram | undefined} histogram @param {number} fraction
 */
function quantile(histogram, fraction) {
  if (!histogram || !(histogram.count > 0)) return null;
  const rank = fraction * histogram.count;
  let below = { le_us: 0, count: 0 };
  for (const bucket of histogram.buckets) {
    if (bucket.count >= rank) {
      const within = (rank - below.count) / (bucket.count - below.count);
      return (below.le_us + within * (bucket.le_us - below.le_us)) / 1000;
    }
    below = bucket;
  }
  return below.le_us / 1000;
}

function draw() {
  const { ms: now, height, transactions } = points[points.length - 1];
  // Steps end at fixed times, so that the line moves without changing its shape.
  const lastMs = Math.ceil(now / STEP_MS) * STEP_MS;
  // On a new ledger the charts cover fewer minutes, so that they are not nearly empty.
  const minutes = Math.max(Math.ceil((now - points[0].ms) / MINUTE_MS), 1);
  const length = Math.min(minutes * MINUTE_MS, WINDOW_MS) / STEP_MS;
  const ends = Array.from({ length }, (_, i) => lastMs - (length - 1 - i) * STEP_MS);
  const times = ends.map((ms) => Math.min(ms, now));
  const axis = { startMs: ends[0], stepMs: STEP_MS };
  const current = throughput(now, CURRENT_MS);
  panel.replaceChildren(
    chart({
      ...axis,
      title: "Throughput",
      figure: current === null ? "–" : `${rounded(current)}/s`,
      caption: `${count(transactions, "transaction")} in total`,
      lines: [{ name: "Transactions", values: times.map((ms) => throughput(ms, STEP_MS)) }],
      write: (value) => `${rounded(value)}/s`,
    }),
    chart({ ...axis, ...latencyChart(ends), title: "Commit latency", write: duration }),
    chart({
      ...axis,
      title: "Height",
      figure: number(height),
      caption: "The newest block of this member",
      lines: [{ name: "Height", values: times.map((ms) => valueAt("height", ms)) }],
      write: (value) => number(Math.floor(value)),
      isCounter: true,
    }),
  );
}

/** @param {number[]} ends The time at which each step ends. */
function latencyChart(ends) {
  const steps = ends.map((ms) => latencyIn(ms, STEP_MS));
  const lines = [
    { name: "Median", values: steps.map((it) => quantile(it, 0.5)) },
    { name: "99th percentile", values: steps.map((it) => quantile(it, 0.99)) },
  ];
  const recent = latencyIn(ends[ends.length - 1], WINDOW_MS);
  const histogram = recent?.count ? recent : counters?.commit_latency;
  const [median, slow] = [quantile(histogram, 0.5), quantile(histogram, 0.99)];
  if (median === null || slow === null) {
    const why = counters ? "Nothing was submitted to this member" : "Needs the scope monitor";
    return { lines, figure: "–", caption: why };
  }
  const caption = [
    el("span", { class: "legend line-0" }, "median"),
    " ",
    el("span", { class: "legend line-1" }, `99%: ${duration(slow)}`),
    histogram !== recent && ", since start",
  ];
  return { lines, figure: duration(median), caption };
}
