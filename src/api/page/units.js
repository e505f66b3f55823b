// @ts-check
// Writes durations, sizes and rates for people.

/** @param {number} amount */
export const rounded = (amount) =>
  amount.toLocaleString(
    "en",
    Math.abs(amount) < 10 ? { maximumSignificantDigits: 2 } : { maximumFractionDigits: 0 },
  );

/** Writes a duration in its largest unit, for example `4.5 ms` or `3 min`. @param {number} ms */
export function duration(ms) {
  // A unit is used from twice its length, because "90 s" says more than "1 min".
  if (ms >= 2 * 86_400_000) return `${Math.floor(ms / 86_400_000)} days`;
  if (ms >= 2 * 3_600_000) return `${Math.floor(ms / 3_600_000)} h`;
  if (ms >= 2 * 60_000) return `${Math.floor(ms / 60_000)} min`;
  return ms >= 1000 ? `${rounded(ms / 1000)} s` : `${rounded(ms)} ms`;
}

/** Says how long ago something happened. @param {number} ms */
export const ago = (ms) => (ms >= 1000 ? `${duration(ms - (ms % 1000))} ago` : "just now");

/** @param {number} bytes */
export function size(bytes) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
  const power = Math.floor(Math.log2(Math.max(bytes, 1)) / 10);
  return `${rounded(bytes / 1024 ** power)} ${units[power]}`;
}
