// JSON without rounding. JavaScript numbers have 53 bits, but headers and arguments can have 64.

/**
 * Is JSON.parse, except that an integer that a number cannot hold becomes an object that is shown and serialized exactly as
 * it was written. In arithmetic it is the nearest number. It is a String object because Preact renders those as text.
 */
export function parseJSON(text) {
  if (!JSON.rawJSON || !/\d{16}/.test(text)) return JSON.parse(text);
  return JSON.parse(text, (_, value, { source }) => {
    if (typeof value !== "number" || Number.isSafeInteger(value) || !/^-?\d+$/.test(source)) return value;
    return Object.assign(new String(source), { valueOf: () => value, toJSON: () => JSON.rawJSON(source) });
  });
}

/** Offers a list of texts to the user as one file of a media type. */
export function saveFile(name, type, texts) {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob(texts, { type }));
  link.download = name;
  link.click();
  URL.revokeObjectURL(link.href);
}

export const saveJSON = (name, text) => saveFile(name, "application/json", [text]);
