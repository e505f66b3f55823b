// Checks the arguments of public methods.
//
// JavaScript ignores surplus arguments and unknown properties. For a ledger that is dangerous: a
// misplaced id makes a payment execute twice, and a misspelt condition makes a write unconditional.

/**
 * Throws if a method received more arguments than it takes.
 * @param {string} signature The method as the manual writes it, for example `get(key)`.
 * @param {unknown[]} surplus
 */
export function checkNoSurplus(signature, surplus) {
  if (surplus.some((argument) => argument !== undefined)) {
    throw new TypeError(`too many arguments: the call is ${signature}`);
  }
}

/**
 * Throws unless `options` is an object that has only the `known` properties.
 * @param {string} what Names the argument in the message.
 * @param {unknown} options
 * @param {string[]} known
 */
export function checkOptions(what, options, known) {
  const shape = `{${known.join(", ")}}`;
  // Unlike `typeof`, this also rejects null, arrays, bytes, dates, maps and promises.
  if (Object.prototype.toString.call(options) !== "[object Object]") {
    throw new TypeError(`${what} must be an object of the form ${shape}`);
  }
  const unknown = Object.keys(Object(options)).find((name) => !known.includes(name));
  if (unknown !== undefined) {
    throw new TypeError(`unknown property ${JSON.stringify(unknown)} in ${what}: use ${shape}`);
  }
}

/**
 * Checks the end of a call whose last parameter is an options object.
 * @param {string} start The call up to that parameter, for example `put(key, value`.
 * @param {string[]} known
 * @param {unknown} options
 * @param {unknown[]} surplus
 */
export function checkCall(start, known, options, surplus) {
  const signature = `${start}${start.endsWith("(") ? "" : ", "}options)`;
  checkNoSurplus(signature, surplus);
  if (options !== undefined) checkOptions(`the options of ${signature}`, options, known);
}
