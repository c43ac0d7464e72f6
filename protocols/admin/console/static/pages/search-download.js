// The download of all matches of a search, also of those that the page has not listed yet.
import { request, withQuery } from "../api.js";
import { bytes, plural } from "../format.js";
import { saveFile } from "../json.js";

const fullPayloadBytes = 16 << 20;
const matchesPerRequest = 500;
/** The browser holds the whole file in memory. */
const maxFileBytes = 256 << 20;

/**
 * Runs a search to its end, or until the file is full.
 * @param {string} url the API path of the search, with its conditions
 * @param {AbortSignal} signal
 * @returns {Promise<{rows: string[], isWhole: boolean, behindTransaction: number}>} each match as JSON
 */
async function readMatches(url, signal) {
  const rows = [];
  let size = 0;
  let cursor;
  let behindTransaction = 0;
  do {
    const query = { cursor, count: matchesPerRequest, truncate: fullPayloadBytes };
    const page = await request("GET", withQuery(url, query), { signal, timeout: 60000 });
    for (const message of page.messages) {
      rows.push(JSON.stringify(message, null, 2));
      size += rows.at(-1).length;
    }
    cursor = page.cursor;
    behindTransaction += page.behind_transaction ?? 0;
  } while (cursor && size < maxFileBytes);
  return { rows, isWhole: !cursor, behindTransaction };
}

/**
 * Saves all matches of a search as a JSON file, and returns the notification.
 * @param {string} name the queue or topic
 * @param {string} url the API path of the search, with its conditions
 * @param {AbortSignal} signal
 */
export async function downloadMatches(name, url, signal) {
  const { rows, isWhole, behindTransaction } = await readMatches(url, signal);
  const separated = rows.map((row, i) => (i > 0 ? `,\n${row}` : row));
  saveFile(`${name}-search${isWhole ? "" : "-partial"}.json`, "application/json", ["[\n", ...separated, "\n]\n"]);

  if (isWhole && behindTransaction > 0) {
    return {
      text: `Downloaded ${plural(rows.length, "message")} that match.`,
      warnings: [
        `Up to ${plural(behindTransaction, "message")} in or behind an open Kafka transaction may be missing.`,
      ],
    };
  }
  if (isWhole) return `Downloaded all ${plural(rows.length, "message")} that match.`;
  return {
    text: `Downloaded only the first ${plural(rows.length, "message")} that match.`,
    warnings: [`A download has at most ${bytes(maxFileBytes)}. Narrow the search, or use the command line.`],
  };
}
