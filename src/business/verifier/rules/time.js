// @ts-check
// Timestamps, durations and local dates. Zones come from the program's frozen table, because the
// browser's own can differ from it.

import { fail, magnitude, unknown } from "./values.js";

/** @typedef {{type: "timestamp" | "duration", scaled: bigint}} Time It counts nanoseconds. */

const SECOND_NS = 1_000_000_000n;
const HOUR_SECONDS = 3600;
export const DAY_SECONDS = 86400;
/** The years 1 to 9999. */
const SECONDS_MIN = -62_135_596_800;
const SECONDS_MAX = 253_402_300_799;
/** @type {Record<string, number>} */
const UNITS = { s: 1, m: 60, h: HOUR_SECONDS, d: DAY_SECONDS };
const CLOCK = String.raw`(?:[01]\d|2[0-3]):[0-5]\d`;
const TIME = new RegExp(
  String.raw`^((?!0000)\d{4}-\d\d-\d\d)(?:T(${CLOCK}:[0-5]\d)(?:\.(\d{1,9}))?(Z|[-+]${CLOCK}))?$`,
);
const OFFSETS = /^(?:<.*?>|[a-z]+)([-+\d:]+)(?:(?:<.*?>|[a-z]+)([-+\d:]*))?$/i;

/** @param {Time} time */
export function secondsOf({ scaled }) {
  return Number(scaled / SECOND_NS) - Number(scaled % SECOND_NS < 0n);
}

/** @param {bigint | number} seconds */
export function timestamp(seconds, nanoseconds = 0n) {
  /** @type {Time} */
  const time = { type: "timestamp", scaled: BigInt(seconds) * SECOND_NS + nanoseconds };
  return secondsOf(time) < SECONDS_MIN || secondsOf(time) > SECONDS_MAX ? fail() : time;
}

/** @param {bigint} scaled @returns {Time} */
export const duration = (scaled) =>
  magnitude(scaled) < 2n ** 63n ? { type: "duration", scaled } : unknown();

/** @param {string} text */
export function parseDuration(text) {
  const [, count, unit] = /^(\d{1,9})([smhd])$/.exec(text) ?? unknown();
  return duration(BigInt(Number(count) * UNITS[unit]) * SECOND_NS);
}

/** @param {string} text */
export function parseTimestamp(text) {
  const [, day, clock = "00:00:00", fraction = "", offset = "Z"] = TIME.exec(text) ?? fail();
  // `Date` takes the 30th of February for a day in March.
  if (!new Date(day).toJSON()?.startsWith(day)) fail();
  return timestamp(Date.parse(`${day}T${clock}${offset}`) / 1000, BigInt(fraction.padEnd(9, "0")));
}

/** Returns the date in UTC. @param {number} seconds */
export const dateOf = (seconds) =>
  new Date(1000 * secondsOf(timestamp(seconds))).toJSON().slice(0, 10);

/** @param {number} seconds @param {string} zone A rule of the POSIX variable `TZ`. */
export function localDate(seconds, zone) {
  const [offsets, ...changes] = zone.split(",");
  const [, standardText, summerText] = OFFSETS.exec(offsets) ?? unknown();
  const year = dateOf(seconds).slice(0, 4);

  // POSIX counts westwards.
  const standard = -secondsIn(standardText);
  if (changes.length === 0) return dateOf(seconds + standard);
  const summer = summerText ? -secondsIn(summerText) : standard + HOUR_SECONDS;
  const start = changeIn(year, changes[0]) - standard;
  const end = changeIn(year, changes[1]) - summer;

  // South of the equator, summer spans the turn of the year.
  const isSummer =
    start <= end ? start <= seconds && seconds < end : seconds < end || start <= seconds;
  return dateOf(seconds + (isSummer ? summer : standard));
}

/** Returns the local time of a change such as `M3.5.0/1`. @param {string} year */
function changeIn(year, /** @type {string} */ change) {
  const [day, clock = "2"] = change.slice(1).split("/");
  const [month, week, weekday] = day.split(".").map(Number);
  const date = new Date(year);
  date.setUTCMonth(month - 1);
  date.setUTCDate(1 + ((weekday - date.getUTCDay() + 7) % 7) + 7 * (week - 1));

  // Week 5 is the last one, which can be the fourth.
  if (date.getUTCMonth() !== month - 1) date.setUTCDate(date.getUTCDate() - 7);
  return date.getTime() / 1000 + secondsIn(clock);
}

/** @param {string} clock Hours with an optional sign and optional minutes. */
function secondsIn(clock) {
  const [hours, minutes = 0] = clock.split(":").map(Number);
  return hours * HOUR_SECONDS + minutes * (clock.startsWith("-") ? -60 : 60);
}
