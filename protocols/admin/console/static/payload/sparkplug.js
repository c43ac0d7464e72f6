// Sparkplug B payloads (Sparkplug 3.0, section 6.4).
import { decodeProtobuf } from "./protobuf.js";

// Data sets, properties and metadata are shown as bytes under their field numbers.
const schema = [
  `
  syntax = "proto2";
  message Payload {
    optional uint64 timestamp = 1;
    repeated Metric metrics = 2;
    optional uint64 seq = 3;
    optional string uuid = 4;
    optional bytes body = 5;
  }
  message Metric {
    optional string name = 1;
    optional uint64 alias = 2;
    optional uint64 timestamp = 3;
    optional DataType datatype = 4;
    optional bool is_historical = 5;
    optional bool is_transient = 6;
    optional bool is_null = 7;
    optional uint32 int_value = 10;
    optional uint64 long_value = 11;
    optional float float_value = 12;
    optional double double_value = 13;
    optional bool boolean_value = 14;
    optional string string_value = 15;
    optional bytes bytes_value = 16;
    optional Template template_value = 18;
  }
  message Template {
    optional string version = 1;
    repeated Metric metrics = 2;
    optional string template_ref = 4;
    optional bool is_definition = 5;
  }
  enum DataType {
    Unknown = 0; Int8 = 1; Int16 = 2; Int32 = 3; Int64 = 4; UInt8 = 5; UInt16 = 6; UInt32 = 7; UInt64 = 8; Float = 9; Double = 10;
    Boolean = 11; String = 12; DateTime = 13; Text = 14; UUID = 15; DataSet = 16; Bytes = 17; File = 18; Template = 19;
  }`,
];

const signedBits = { Int8: 8, Int16: 16, Int32: 32, Int64: 64 };

const unknownType = "unknown without the birth message; shown as unsigned";

/** Returns the metrics of a birth message by name and by alias, each as {name, datatype, members}. */
function definitionsOf(message) {
  const definitions = new Map();
  for (const metric of message?.get("metrics") ?? []) {
    const definition = {
      name: metric.get("name"),
      datatype: metric.get("datatype"),
      members: definitionsOf(metric.get("template_value")),
    };
    for (const key of ["name", "alias"].filter((key) => metric.has(key))) definitions.set(metric.get(key), definition);
  }
  return definitions;
}

const births = new WeakMap(); // many payloads share one

function parseBirth(data) {
  try {
    if (!births.has(data)) births.set(data, definitionsOf(decodeProtobuf(schema, "Payload", data)));
  } catch {
    births.set(data, new Map()); // a damaged birth message defines nothing
  }
  return births.get(data);
}

/**
 * Gives each metric one field "value", and the name and type that only its definition may have. Signed integers are
 * sent in unsigned fields, as two's complement.
 */
function withValues(message, definitions) {
  for (const metric of message.get("metrics") ?? []) {
    const definition = definitions?.get(metric.get("name") || metric.get("alias"));
    if (metric.get("datatype") === "Unknown") metric.delete("datatype");
    for (const key of ["name", "datatype"]) {
      if (!metric.get(key) && definition?.[key]) metric.set(key, definition[key]);
    }

    const field = [...metric.keys()].find((name) => name.endsWith("_value"));
    if (!field) continue;

    let value = metric.get(field);
    if (field === "int_value" || field === "long_value") {
      const bits = signedBits[metric.get("datatype")];
      if (bits) value = BigInt.asIntN(bits, BigInt(value));
      if (!metric.has("datatype")) metric.set("datatype", unknownType);
    }
    metric.delete(field);
    metric.set("value", field === "template_value" ? withValues(value, definition?.members) : value);
  }
  return message;
}

/** birth is the payload of the last birth message before data, if that is known. */
export const decodeSparkplug = (data, { birth }) =>
  withValues(decodeProtobuf(schema, "Payload", data), birth && parseBirth(birth));

/** Returns the values of a payload by the names of its metrics. A metric may have only the alias of its birth message. */
export function sparkplugValues({ metrics = [] }) {
  const nameOf = ({ name, alias, datatype }) =>
    (name || `alias ${alias}`) + (datatype === unknownType ? " (type unknown)" : "");
  const valueOf = ({ value }) => (value?.metrics ? sparkplugValues(value) : value);
  return Object.fromEntries(metrics.map((metric) => [nameOf(metric), valueOf(metric)]));
}
