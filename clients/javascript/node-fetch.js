// @ts-check
// The part of `fetch` that the client uses, implemented with `node:https`. The global `fetch` of
// Node.js accepts neither a CA nor a client certificate without a dependency.

import { request } from "node:https";

/** @import { IncomingMessage } from "node:http" */
/** @import { Agent } from "node:https" */
/** @import { Fetch } from "./credentials.js" */

/** The most idle connections to one member, which accepts only 256 from all of its clients. */
const IDLE_MAX = 8;
/** How long an idle connection is reused. Common proxies close it after 60 seconds. */
const IDLE_MS = 30000;
const STATUSES_WITHOUT_BODY = [204, 205];
/** The options of an agent that reuses its connections. */
export const POOLING = { keepAlive: true, maxFreeSockets: IDLE_MAX, timeout: IDLE_MS };

/** Returns a `fetch` that never follows a redirect. @param {Agent} agent @returns {Fetch} */
export function fetchThrough(agent) {
  return (url, { method, headers, body, signal } = {}) =>
    new Promise((fulfil, reject) => {
      signal?.throwIfAborted();
      const fields = /** @type {Record<string, string>} */ (headers);
      const sending = request(url, { agent, method, headers: fields });
      // The option `signal` would destroy the socket with an error, which is uncaught if the
      // response has just ended and the socket is on its way back to the agent.
      const abort = () => {
        sending.destroy();
        // A request that is still waiting for its socket reports nothing until it gets one.
        reject(new Error("the connection closed"));
      };
      signal?.addEventListener("abort", abort);
      sending.on("error", reject).on("close", () => {
        signal?.removeEventListener("abort", abort);
        reject(new Error("the connection closed"));
      });
      sending.on("response", (incoming) => {
        try {
          fulfil(responseOf(incoming));
        } catch (error) {
          reject(error);
          sending.destroy();
        }
      });
      sending.end(body);
    });
}

/** Converts a response. Throws if it is a redirect or invalid. @param {IncomingMessage} incoming */
function responseOf(incoming) {
  const status = incoming.statusCode ?? 0;
  if (status >= 300 && status < 400) throw new TypeError("the response is a redirect");
  const headers = Object.entries(incoming.headers).map(
    ([name, value]) => /** @type {[string, string]} */ ([name, String(value)]),
  );
  if (STATUSES_WITHOUT_BODY.includes(status)) {
    incoming.resume();
    return new Response(null, { status, headers });
  }
  const pieces = incoming[Symbol.asyncIterator]();
  const body = new ReadableStream({
    async pull(controller) {
      const { done, value } = await pieces.next();
      if (done) controller.close();
      else controller.enqueue(value);
    },
    cancel: () => void incoming.destroy(),
  });
  return new Response(body, { status, headers });
}
