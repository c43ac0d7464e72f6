// What is known about the age and the completeness of the data on the page. The shell shows it above the page.
import { useEffect } from "./lib/preact-hooks.js";
import { createStore } from "./state.js";

/**
 * @typedef {object} Shortcoming
 * @property {Error} [error] why a part of the page cannot be refreshed
 * @property {number} [since] when that part was last refreshed, in Unix milliseconds
 * @property {string[]} [missing] the nodes and tenants for which the broker had no answer
 */

/** The list of the shortcomings of the components on the page. */
export const shortcomings = createStore([]);

/**
 * Reports whether a request has failed for a reason that may pass, rather than being refused.
 * @param {{status?: number} | undefined} error
 * @returns {boolean}
 */
export const isOutage = (error) => error?.status === 0 || error?.status >= 500;

/**
 * Lists what a component's data lacks, for as long as the component is on the page.
 * @param {Shortcoming} shortcoming
 */
export function useShortcoming({ error, since, missing = [] }) {
  const isStale = isOutage(error) && since > 0;
  useEffect(() => {
    if (!isStale && !missing.length) return;

    const entry = isStale ? { error, since } : { missing };
    shortcomings.set([...shortcomings.get(), entry]);
    return () => shortcomings.set(shortcomings.get().filter((other) => other !== entry));
  }, [isStale && `${since} ${error.message}`, missing.join()]);
}
