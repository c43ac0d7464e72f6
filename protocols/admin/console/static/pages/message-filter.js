// The fields with which a form selects messages, for a move or a shovel.

const operators = {
  "=": "Is",
  "!=": "Is not",
  "<": "Is less than",
  "<=": "Is at most",
  ">": "Is greater than",
  ">=": "Is at least",
};

export const exampleCondition = "amount > 100 and (kind = 'order' or header.source <> 'test')";

const isComparison = (v) => v.by === "headers" || v.by === "fields";

/** Refuses a value such as "498 and n<1000", which would be compared as one text, and so select nothing. */
function checkOneComparison(value, v) {
  const hasSecond = isComparison(v) && /(\s(and|or)\s|&&|\|\|)[^<>=]*[<>=]/i.test(value);
  return hasSecond && "This looks like several comparisons. Choose “With a condition” for those.";
}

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
      where: "With a condition",
    },
  },
  {
    name: "part",
    label: "Name",
    required: true,
    placeholder: "order.id",
    when: isComparison,
  },
  { name: "operator", label: "Comparison", options: operators, when: isComparison },
  {
    name: "value",
    label: "Value",
    required: true,
    when: (v) => v.by !== "all" && v.by !== "where",
    help: "The other messages stay as they are.",
    check: checkOneComparison,
  },
  {
    name: "where",
    label: "Condition",
    required: true,
    placeholder: exampleCondition,
    when: (v) => v.by === "where",
    help: "As in SQL, over JSON fields, header.NAME, key and topic.",
    apiName: "the condition",
  },
  { name: "matchCase", label: "Match case", type: "checkbox", value: false, when: (v) => v.by === "text" },
];

/**
 * Returns the API's filter for the values of filterFields.
 * @param {{by: string, part?: string, operator?: string, value?: string, where?: string, matchCase?: boolean}} values
 */
export function filterOf({ by, part, operator, value, where, matchCase }) {
  if (by === "all") return {};
  if (by === "where") return { where };
  if (by === "text") return { text: value, ...(!matchCase && { ignore_case: true }) };
  return { [by]: by === "key" ? value : [{ name: part, value, ...(operator !== "=" && { operator }) }] };
}

/** Describes the values of filterFields to the user. */
export function describeFilter({ by, part, operator, value, where, matchCase }) {
  const comparison = `${part} ${operators[operator].toLowerCase()} “${value}”`;
  return {
    all: "None",
    text: `The text “${value}”${matchCase ? " in this case" : ""}`,
    key: `The key “${value}”`,
    headers: `The header ${comparison}`,
    fields: `The JSON field ${comparison}`,
    where,
  }[by];
}
