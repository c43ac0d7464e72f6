// What a policy, a rule or a revocation matches.
import { request } from "./api.js";

const sentence = (text) => `${text[0].toUpperCase()}${text.slice(1)}.`;

/**
 * Makes a change, and returns a notification with the text and with what the change has matched. query is the request
 * for that: {method, url, body}. It goes first, because its answer compares the change with what was there before.
 */
export async function withMatches(text, { method = "POST", url, body }, change) {
  const report = await request(method, `${url}/matches`, { body }).catch((error) => ({
    matches: [],
    warnings: [`failed to find out what the change matches: ${error.message}`],
  }));
  await change();
  const details = [
    ...report.matches.map((m) => m.text),
    report.partial && "Not everything was examined, so more may match.",
  ];
  return { text, warnings: report.warnings.map(sentence), details: details.filter(Boolean) };
}
