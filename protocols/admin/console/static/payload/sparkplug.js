// Sparkplug B payloads (Sparkplug 3.0, section 6.4).
import { decodeProtobuf, shortestFloat } from "./protobuf.js";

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
    optional MetaData metadata = 8;
    optional PropertySet properties = 9;
    optional uint32 int_value = 10;
    optional uint64 long_value = 11;
    optional float float_value = 12;
    optional double double_value = 13;
    optional bool boolean_value = 14;
    optional string string_value = 15;
    optional bytes bytes_value = 16;
    optional DataSet dataset_value = 17;
    optional Template template_value = 18;
  }
  message MetaData {
    optional bool is_multi_part = 1;
    optional string content_type = 2;
    optional uint64 size = 3;
    optional uint64 seq = 4;
    optional string file_name = 5;
    optional string file_type = 6;
    optional string md5 = 7;
    optional string description = 8;
  }
  message PropertySet {
    repeated string keys = 1;
    repeated PropertyValue values = 2;
  }
  message PropertySetList {
    repeated PropertySet sets = 1;
  }
  message PropertyValue {
    optional DataType type = 1;
    optional bool is_null = 2;
    optional uint32 int_value = 3;
    optional uint64 long_value = 4;
    optional float float_value = 5;
    optional double double_value = 6;
    optional bool boolean_value = 7;
    optional string string_value = 8;
    optional PropertySet set_value = 9;
    optional PropertySetList sets_value = 10;
  }
  message DataSet {
    optional uint64 num_of_columns = 1;
    repeated string columns = 2;
    repeated DataType types = 3;
    repeated Row rows = 4;
  }
  message Row {
    repeated Cell elements = 1;
  }
  message Cell {
    optional uint32 int_value = 1;
    optional uint64 long_value = 2;
    optional float float_value = 3;
    optional double double_value = 4;
    optional bool boolean_value = 5;
    optional string string_value = 6;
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
    PropertySet = 20; PropertySetList = 21; Int8Array = 22; Int16Array = 23; Int32Array = 24; Int64Array = 25; UInt8Array = 26;
    UInt16Array = 27; UInt32Array = 28; UInt64Array = 29; FloatArray = 30; DoubleArray = 31; BooleanArray = 32; StringArray = 33;
    DateTimeArray = 34;
  }`,
];

const signedBits = { Int8: 8, Int16: 16, Int32: 32, Int64: 64 };

const unknownType = "unknown without the birth message; shown as unsigned";

// The elements of each array of numbers, which are little-endian like those of a typed array in every browser.
const numberArrays = {
  Int8Array,
  Int16Array,
  Int32Array,
  Int64Array: BigInt64Array,
  UInt8Array: Uint8Array,
  UInt16Array: Uint16Array,
  UInt32Array: Uint32Array,
  UInt64Array: BigUint64Array,
  FloatArray: Float32Array,
  DoubleArray: Float64Array,
  DateTimeArray: BigInt64Array,
};

/** Returns the elements of an array, which is sent as bytes. It returns the bytes if they are no array of that type. */
function arrayOf(data, type) {
  const Elements = numberArrays[type];
  if (Elements && data.length % Elements.BYTES_PER_ELEMENT === 0) {
    const elements = Array.from(new Elements(data.slice().buffer));
    return type === "FloatArray" ? elements.map(shortestFloat) : elements;
  }
  if (type === "StringArray") return new TextDecoder().decode(data).split("\0").slice(0, -1);
  if (type !== "BooleanArray" || data.length < 4) return data;

  // A count is followed by the bits, the first of them in the highest place.
  const [length] = new Uint32Array(data.slice(0, 4).buffer);
  if (length > 8 * (data.length - 4)) return data;
  return Array.from({ length }, (_, i) => Boolean(data[4 + (i >> 3)] & (0x80 >> (i % 8))));
}

/** Returns the name of the field that has the value of a metric, property or cell, or undefined. */
const valueFieldOf = (holder) => [...holder.keys()].find((name) => name.endsWith("_value"));

/** Returns the value of a metric, property or cell. Signed integers are sent in unsigned fields, as two's complement. */
function typedValue(holder, type) {
  const field = valueFieldOf(holder);
  const value = holder.get(field) ?? null;
  if ((field === "int_value" || field === "long_value") && signedBits[type])
    return BigInt.asIntN(signedBits[type], BigInt(value));
  if (field === "bytes_value") return arrayOf(value, type);
  if (field === "dataset_value") return rowsOf(value);
  if (field === "set_value") return propertiesOf(value);
  if (field === "sets_value") return (value.get("sets") ?? []).map(propertiesOf);
  return value;
}

/** Returns the rows of a data set, each as a map from the names of the columns to the values. */
function rowsOf(dataSet) {
  const [columns, types, rows] = ["columns", "types", "rows"].map((name) => dataSet.get(name) ?? []);
  const cellsOf = (row) =>
    (row.get("elements") ?? []).map((cell, i) => [columns[i] ?? String(i), typedValue(cell, types[i])]);
  return rows.map((row) => new Map(cellsOf(row)));
}

/** Returns a set of properties as a map. */
function propertiesOf(set) {
  const [keys, values] = ["keys", "values"].map((name) => set.get(name) ?? []);
  return new Map(values.map((value, i) => [keys[i] ?? String(i), typedValue(value, value.get("type"))]));
}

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

/** Gives each metric one field "value", and the name and type that only its definition may have. */
function withValues(message, definitions) {
  for (const metric of message.get("metrics") ?? []) {
    const definition = definitions?.get(metric.get("name") || metric.get("alias"));
    if (metric.get("datatype") === "Unknown") metric.delete("datatype");
    for (const key of ["name", "datatype"]) {
      if (!metric.get(key) && definition?.[key]) metric.set(key, definition[key]);
    }

    if (metric.has("properties")) metric.set("properties", propertiesOf(metric.get("properties")));

    const field = valueFieldOf(metric);
    if (!field) continue;

    const value = typedValue(metric, metric.get("datatype"));
    const isInteger = field === "int_value" || field === "long_value";
    if (isInteger && !metric.has("datatype")) metric.set("datatype", unknownType);
    metric.delete(field);
    metric.set("value", field === "template_value" ? withValues(value, definition?.members) : value);
  }
  return message;
}

/** birth is the payload of the last birth message before data, if that is known. */
export const decodeSparkplug = (data, { birth }) =>
  withValues(decodeProtobuf(schema, "Payload", data), birth && parseBirth(birth));

/** Returns the name of a metric. It may have only the alias of its birth message. */
const nameOf = ({ name, alias, datatype }) =>
  (name || `alias ${alias}`) + (datatype === unknownType ? " (type unknown)" : "");

/** Returns the last value of each metric of a payload, by name. */
export function sparkplugValues({ metrics = [] }) {
  const valueOf = ({ value }) => (value?.metrics ? sparkplugValues(value) : value);
  return Object.fromEntries(metrics.map((metric) => [nameOf(metric), valueOf(metric)]));
}

const maxTime = 8.64e15; // of a Date

/** Yields [timestamp, path, value] for each metric, also in templates. One without a time has that of what contains it. */
function* readingsOf({ metrics = [] }, time, prefix = "") {
  for (const metric of metrics) {
    const timestamp = metric.timestamp > 0 && metric.timestamp < maxTime ? metric.timestamp : time;
    const path = prefix + nameOf(metric);
    if (metric.value?.metrics) yield* readingsOf(metric.value, timestamp, `${path}.`);
    else yield [timestamp, path, metric.value];
  }
}

/**
 * Returns the values of a payload, grouped by their times. A payload may have several samples of a metric, such as those
 * that an edge node has stored while it was offline.
 * @returns {{timestamp?: number, value: Object<string, *>}[]}
 */
export function sparkplugMoments(payload) {
  const moments = [];
  const latest = new Map(); // by timestamp
  const time = payload.timestamp > 0 && payload.timestamp < maxTime ? payload.timestamp : undefined;
  for (const [timestamp, path, value] of readingsOf(payload, time)) {
    if (!latest.has(timestamp) || path in latest.get(timestamp).value) {
      moments.push({ timestamp, value: Object.create(null) });
      latest.set(timestamp, moments.at(-1));
    }
    latest.get(timestamp).value[path] = value;
  }
  return moments;
}
