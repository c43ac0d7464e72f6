// CSV files (RFC 4180) whose texts stay texts in a spreadsheet.
//
// A spreadsheet runs a cell that begins like a formula. It may also split the file at semicolons or tabs instead of
// commas. It then ignores the quotes of a field, and begins a new cell after each such character or line break in it.
// So an apostrophe is put wherever a cell could begin with a formula.

/** Tells Excel that the file is UTF-8. */
export const byteOrderMark = "\ufeff";

const formulaStart = /(?<=^|[;\t\r\n])(?=["\s]*[=+\-@＝＋－＠])/g;
const number = /^[+-]?\d+(\.\d+)?(e[+-]?\d+)?$/i;

/** @param {string | number | undefined} value */
function field(value = "") {
  const text = String(value);
  if (number.test(text)) return text;

  const inert = text.replace(formulaStart, "'");
  return /[",;\t\r\n]/.test(inert) ? `"${inert.replaceAll('"', '""')}"` : inert;
}

/**
 * Returns one line of a file, with its line break.
 * @param {(string | number | undefined)[]} values
 * @returns {string}
 */
export const csvLine = (values) => `${values.map((value) => field(value)).join(",")}\r\n`;
