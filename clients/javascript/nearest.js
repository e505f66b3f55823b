// @ts-check
// Chooses the member that gets a write.
//
// A distant member adds a round trip to every write, so the client times a status request to each
// member, during the read that precedes the write. A faulty member can answer that quickly and
// still swallow writes, so one that has held up a call is tried last for a while.

/** The timeout of a status request. No call waits for it, but it keeps the process alive. */
const PROBE_MS = 1000;
/** How long the distances are used, so that a client finds a near member that has come back. */
const DISTANCES_MS = 60_000;
/** How long a member is tried last. One that swallows writes costs a resend in each such period. */
const DISTRUST_MS = 60_000;
/** Round trips that differ by less count as equal, so that the order of the list decides. */
const NOISE_MS = 5;
const NOISE_FACTOR = 1.25;
/** A write is slow after this time plus so many round trips to the farthest member. It needs 3. */
const SLOW_MS = 500;
const SLOW_ROUND_TRIPS = 6;

/** @typedef {(url: URL, signal: AbortSignal) => Promise<{json: any}>} AskStatus */

/** The distances of one client's members. */
export class Nearest {
  #askStatus;
  /** @type {Map<URL, number>} */
  #distancesMs = new Map();
  #measuredAt = -Infinity;
  /** @type {WeakMap<URL, number>} */
  #distrustedUntil = new WeakMap();

  /** @param {AskStatus} askStatus */
  constructor(askStatus) {
    this.#askStatus = askStatus;
  }

  /**
   * Starts to measure the distances, unless they are recent or there is no choice.
   * @param {URL[]} urls @param {string} chain
   */
  measure(urls, chain) {
    if (urls.length === 1 || performance.now() < this.#measuredAt + DISTANCES_MS) return;

    this.#measuredAt = performance.now();
    this.#distancesMs.clear();
    for (const url of urls) {
      // The first requests of a process wait for the HTTP library to load, so each is repeated.
      const probe = () => this.#probe(url, chain).catch(() => {});
      probe().then(probe);
    }
  }

  /**
   * A member that fails, or that cannot reach a quorum, gets no distance.
   * @param {URL} url @param {string} chain
   */
  async #probe(url, chain) {
    const askedAt = performance.now();
    const { json } = await this.#askStatus(url, AbortSignal.timeout(PROBE_MS));
    if (json.chain === chain && json.views.reachable >= json.quorum) {
      const earlierMs = this.#distancesMs.get(url) ?? Infinity;
      this.#distancesMs.set(url, Math.min(earlierMs, performance.now() - askedAt));
    }
  }

  /** Records that a member has held up a call that others could serve. @param {URL} url */
  distrust(url) {
    this.#distrustedUntil.set(url, performance.now() + DISTRUST_MS);
  }

  /**
   * Distrusts a near member whose write took far longer than the distances explain.
   * @param {URL} url @param {number} tookMs
   */
  leaveIfSlow(url, tookMs) {
    const farthestMs = Math.max(0, ...this.#distancesMs.values());
    const isNear = (this.#distancesMs.get(url) ?? Infinity) * NOISE_FACTOR + NOISE_MS < farthestMs;
    if (isNear && tookMs > SLOW_MS + SLOW_ROUND_TRIPS * farthestMs) this.distrust(url);
  }

  /** Returns `urls` in the order in which a write tries them. @param {URL[]} urls */
  sort(urls) {
    const now = performance.now();
    const trusted = urls.filter((url) => now >= (this.#distrustedUntil.get(url) ?? 0));
    const distanceMs = (/** @type {URL} */ url) => this.#distancesMs.get(url) ?? 2 * PROBE_MS;
    const nearMs = Math.min(...trusted.map(distanceMs)) * NOISE_FACTOR + NOISE_MS;

    trusted.sort((a, b) => Math.max(distanceMs(a), nearMs) - Math.max(distanceMs(b), nearMs));
    return [...trusted, ...urls.filter((url) => !trusted.includes(url))];
  }
}
