// The broker's time. The times of messages come from the broker, so a browser whose clock is wrong must not mix in its own.

/** A smaller difference cannot be told from the rounding and the delay of a response, in ms. */
const tolerance = 5000;
const maxRoundTrip = 2000;

let offset = 0;

/**
 * Returns the broker's time in Unix milliseconds, as far as it is known.
 * @returns {number}
 */
export const now = () => Date.now() + offset;

/**
 * Compares the browser's clock with the Date header of a response that has just arrived.
 * @param {string | null} header
 * @param {number} roundTrip how long the request has taken, in ms
 */
export function adjustClock(header, roundTrip) {
  const measured = Date.parse(header) + 500 - Date.now(); // the header is rounded down to a second
  if (roundTrip <= maxRoundTrip && Math.abs(measured - offset) > tolerance) offset = measured;
}
