// The fields with which a form selects messages, for a move or a shovel.

const operators = {
  "=": "Is",
  "!=": "Is not",
  "<": "Is less than",
  "<=": "Is at most",
  ">": "Is greater than",
  ">=": "Is at least",
};

export const filterFields = [
  {
    name: "by",
    label: "Messages",
    options: {
      all: "All that are ready",
      text: "With a text",
      key: "With a key",
      headers: "With a header",
      fields: "With a JSON field",
    },
  },
  {
    name: "part",
    label: "Name",
    required: true,
    placeholder: "order.id",
    when: (v) => v.by === "headers" || v.by === "fields",
  },
  { name: "operator", label: "Comparison", options: operators, when: (v) => v.by === "headers" || v.by === "fields" },
  {
    name: "value",
    label: "Value",
    required: true,
    when: (v) => v.by !== "all",
    help: "The other messages stay as they are.",
  },
  { name: "matchCase", label: "Match case", type: "checkbox", value: false, when: (v) => v.by === "text" },
];

/**
 * Returns the API's filter for the values of filterFields.
 * @param {{by: string, part?: string, operator?: string, value?: string, matchCase?: boolean}} values
 */
export function filterOf({ by, part, operator, value, matchCase }) {
  if (by === "all") return {};
  if (by === "text") return { text: value, ...(!matchCase && { ignore_case: true }) };
  return { [by]: by === "key" ? value : [{ name: part, value, ...(operator !== "=" && { operator }) }] };
}

/** Describes the values of filterFields to the user. */
export function describeFilter({ by, part, operator, value, matchCase }) {
  const comparison = `${part} ${operators[operator].toLowerCase()} “${value}”`;
  return {
    all: "None",
    text: `The text “${value}”${matchCase ? " in this case" : ""}`,
    key: `The key “${value}”`,
    headers: `The header ${comparison}`,
    fields: `The JSON field ${comparison}`,
  }[by];
}
