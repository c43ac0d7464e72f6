// Protobuf messages of a schema that is known only at run time.
//
// protobuf.js parses the schema and reads the wire format. Its own decoders are generated as code, which the content
// security policy forbids, so readMessage follows the schema instead.
import { protobuf } from "../lib/decoders.js";

const lengthDelimited = 2; // wire type
const maxDepth = 64;

let parsed = { key: null, root: null };

/** schema is a list of the texts of .proto files. Google's well-known types may be imported without a file. */
function parse(schema) {
  const key = schema.join("\0");
  if (key === parsed.key) return parsed.root;

  const root = new protobuf.Root();
  const imports = new Set(schema.flatMap((text) => protobuf.parse(text, root, { keepCase: true }).imports ?? []));
  for (const name of imports) {
    const wellKnown = protobuf.common.get(name);
    if (wellKnown) root.addJSON(wellKnown.nested);
  }

  root.resolveAll();
  parsed = { key, root };
  return root;
}

/** Returns the full names of a schema's messages, outer ones first. */
export function messageTypes(schema) {
  const names = [];
  for (const queue = [parse(schema)]; queue.length; ) {
    const item = queue.shift();
    if (item instanceof protobuf.Type) names.push(item.fullName.slice(1));
    if (item.fullName !== ".google.protobuf") queue.push(...(item.nestedArray ?? []));
  }
  return names;
}

/** Returns the shortest decimal that is the same 32-bit float, such as 21.3 for 21.299999237060547. */
export const shortestFloat = (value) =>
  [6, 7, 8, 9].map((digits) => Number(value.toPrecision(digits))).find((short) => Math.fround(short) === value) ??
  value;

/** Returns the value of a number, bool or enum that is not sent, and undefined for other types. */
function zeroOf(field) {
  if (field.resolvedType instanceof protobuf.Enum) return field.resolvedType.valuesById[0] ?? 0;
  if (field.type === "bool") return false;
  return field.type in protobuf.types.packed ? 0 : undefined;
}

/** Returns a 64-bit integer of protobuf.js as a BigInt, and any other value as it is. */
function exact(value) {
  if (typeof value?.low !== "number") return value;
  const bits = (BigInt(value.high) << 32n) | BigInt(value.low >>> 0);
  return value.unsigned ? BigInt.asUintN(64, bits) : bits;
}

function readValue(reader, typeName, resolved, depth) {
  if (resolved instanceof protobuf.Type) return readMessage(resolved, reader.bytes(), depth + 1);
  if (resolved instanceof protobuf.Enum) {
    const number = reader.int32();
    return resolved.valuesById[number] ?? number;
  }

  const value = exact(reader[typeName]());
  return typeName === "float" ? shortestFloat(value) : value;
}

/** Reads an entry of a map, which is a message with the key in field 1 and the value in field 2. */
function readEntry(field, data, depth) {
  const entry = [String(zeroOf({ type: field.keyType }) ?? ""), zeroOf(field) ?? null];
  for (const reader = protobuf.Reader.create(data); reader.pos < reader.len; ) {
    const tag = reader.uint32();
    if (tag >>> 3 === 1) entry[0] = String(readValue(reader, field.keyType, null, depth));
    else if (tag >>> 3 === 2) entry[1] = readValue(reader, field.type, field.resolvedType, depth);
    else reader.skipType(tag & 7);
  }
  return entry;
}

/** Returns a Map of the fields that are present. One that the schema lacks appears under its number, as bytes. */
function readMessage(type, data, depth) {
  if (depth > maxDepth) throw new Error("The messages are nested too deeply.");

  const message = new Map();
  const collection = (name, empty) => message.get(name) ?? message.set(name, empty).get(name);
  for (const reader = protobuf.Reader.create(data); reader.pos < reader.len; ) {
    const tag = reader.uint32();
    const [field, wireType] = [type.fieldsById[tag >>> 3], tag & 7];
    const scalar = field?.resolvedType instanceof protobuf.Enum ? "int32" : field?.type;
    const expected =
      field?.map || field?.resolvedType instanceof protobuf.Type ? lengthDelimited : protobuf.types.basic[scalar];

    if (!field) {
      const start = reader.pos;
      reader.skipType(wireType);
      message.set(String(tag >>> 3), data.subarray(start, reader.pos));
    } else if (field.repeated && wireType === lengthDelimited && expected !== lengthDelimited) {
      for (const packed = protobuf.Reader.create(reader.bytes()); packed.pos < packed.len; ) {
        collection(field.name, []).push(readValue(packed, field.type, field.resolvedType, depth));
      }
    } else if (wireType !== expected) {
      throw new Error(`The field ${field.name} has another type than in ${type.name}.`);
    } else if (field.map) {
      collection(field.name, new Map()).set(...readEntry(field, reader.bytes(), depth));
    } else if (field.repeated) {
      collection(field.name, []).push(readValue(reader, field.type, field.resolvedType, depth));
    } else {
      message.set(field.name, readValue(reader, field.type, field.resolvedType, depth));
    }
  }

  // Proto3 does not send a zero or a false, and a chart must not skip it.
  for (const field of type.fieldsArray) {
    const isImplied = !field.repeated && !field.map && !field.hasPresence && !message.has(field.name);
    if (isImplied && zeroOf(field) !== undefined) message.set(field.name, zeroOf(field));
  }
  return message;
}

export function decodeProtobuf(schema, typeName, data) {
  return readMessage(parse(schema).lookupType(typeName), data, 0);
}
