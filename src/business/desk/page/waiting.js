// @ts-check
// Pauses, and work that a later request replaces.

/** How long a person must stop typing before the page asks the desk. */
export const TYPING_MS = 250;
/** A browser has six connections to the desk, and the page keeps one for its news. */
const REQUESTS_AT_ONCE = 5;

/** @param {number} ms @returns {Promise<void>} */
export const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** Runs one piece of work at a time, and cancels it when the next one begins. */
export class Latest {
  #current = new AbortController();

  /** @param {AbortSignal} [outer] Cancels the work too. */
  constructor(outer) {
    this.outer = outer;
    outer?.addEventListener("abort", () => this.cancel());
  }

  cancel() {
    this.#current.abort();
  }

  /**
   * Runs `work` after a delay. An error of cancelled work is ignored.
   * @param {number} delayMs @param {(signal: AbortSignal) => Promise<void>} work
   */
  async run(delayMs, work) {
    this.cancel();
    this.#current = new AbortController();
    const { signal } = this.#current;
    if (delayMs > 0) await pause(delayMs);
    if (signal.aborted || this.outer?.aborted) return;

    try {
      await work(signal);
    } catch (error) {
      if (!signal.aborted) throw error;
    }
  }
}

/**
 * Returns the results of `work` for all items, and runs only a few requests at a time.
 * @template T, R
 * @param {T[]} items @param {(item: T) => Promise<R>} work @returns {Promise<R[]>}
 */
export async function inTurns(items, work) {
  const results = [];
  for (let first = 0; first < items.length; first += REQUESTS_AT_ONCE) {
    results.push(...(await Promise.all(items.slice(first, first + REQUESTS_AT_ONCE).map(work))));
  }
  return results;
}
