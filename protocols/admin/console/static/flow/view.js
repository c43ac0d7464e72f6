// What the flow map draws of a graph: the part around a selection, with many alike as one, and where each box goes.
// Nothing here depends on figures, so the layout changes only when objects or their problems do.
import { Graph, layout } from "../lib/dagre.js";
import { compareNames } from "../format.js";
import { kinds } from "./model.js";

const minAlike = 4; // fewer are drawn one by one
const maxBoxes = 40;
const maxWithProblems = 20; // more are grouped, but never with healthy nodes
const columnLength = 28; // characters of a label that fit beside the boxes of a column

const box = { width: 168, height: 68 };

/** Returns the width of a box. An MQTT filter is the key of a binding, so its box has room for all of it. */
function widthOf(members) {
  const [{ kind, name }] = members;
  const title = members.length > 1 ? (sharedPattern(members) ?? "") : name;
  return kind === "filter" ? Math.max(box.width, 40 + title.length * 8.5) : box.width;
}

/** Returns the part of a graph that is upstream or downstream of some nodes. */
export function around({ nodes, edges }, ids) {
  function follow(start, end) {
    const next = Map.groupBy(edges, (edge) => edge[start]);
    const reached = new Set(ids);
    const followed = [];
    for (const id of reached) {
      for (const edge of next.get(id) ?? []) {
        followed.push(edge);
        reached.add(edge[end]);
      }
    }
    return followed;
  }

  const kept = new Set([...follow("from", "to"), ...follow("to", "from")]);
  const ends = new Set([...ids, ...[...kept].flatMap((edge) => [edge.from, edge.to])]);
  return { nodes: nodes.filter((node) => ends.has(node.id)), edges: edges.filter((edge) => kept.has(edge)) };
}

/** Replaces the parts of a name that look generated, such as numbers and UUIDs, with a star. */
const patternOf = (name) => name.replace(/(?<=^amq\.gen-).+|[0-9a-f]{8}(-?[0-9a-f]{4}){3,}[0-9a-f]*|\d+/gi, "*");

// What makes nodes of one kind alike, from the strictest to the loosest.
const likenesses = [
  (node) => patternOf(node.name),
  (node) => node.name.match(/^[^\W_]+[\W_]/)?.[0].concat("*") ?? patternOf(node.name),
  (node, sources) => sources,
  () => "",
];

/** Returns the key of each node's box. A set of consumers follows its queue, and a queue without any is unlike one with some. */
function assignBoxes({ nodes, edges }, likeness, alone) {
  const into = Map.groupBy(edges, (edge) => edge.to);
  const hasFewProblems = nodes.filter((node) => node.problems.length).length <= maxWithProblems;
  const consumed = new Set(nodes.filter((node) => node.kind === "consumers").map((node) => node.parent));
  const boxOf = new Map();
  for (const kind of Object.keys(kinds)) {
    const keyOf = (node) => {
      if (kind === "publishers" || node.id === alone || node.name === "amq.topic") return node.id;
      if (kind === "subscribers") return node.id; // they are grouped already
      if (kind === "consumers") return `${node.tone} ${boxOf.get(node.parent)}`;
      if (node.problems.length) return hasFewProblems ? node.id : `problem ${node.problems[0].title}`;

      const sources = new Set((into.get(node.id) ?? []).map((edge) => boxOf.get(edge.from) ?? ""));
      return `${consumed.has(node.id)} ${likeness(node, [...sources].sort().join())}`;
    };

    for (const [key, members] of Map.groupBy(
      nodes.filter((node) => node.kind === kind),
      keyOf,
    )) {
      const isGroup = members.length >= (kind === "consumers" ? 2 : minAlike);
      members.forEach((node) => boxOf.set(node.id, isGroup ? `alike:${kind}:${key}` : node.id));
    }
  }
  return boxOf;
}

/**
 * Returns {boxes, edges}, where a box is {id, members}. It takes the strictest likeness that leaves few enough boxes.
 * The node with the ID alone keeps a box of its own.
 */
export function condense(graph, alone) {
  let boxOf;
  for (const likeness of likenesses) {
    boxOf = assignBoxes(graph, likeness, alone);
    if (new Set(boxOf.values()).size <= maxBoxes) break;
  }

  const edges = new Map();
  for (const { from, to, kind, keys } of graph.edges) {
    const edge = { from: boxOf.get(from), to: boxOf.get(to), kind, keys: new Set() };
    const id = `${edge.from}\0${edge.to}`;
    if (edge.from === edge.to && from !== to) continue;
    if (!edges.has(id)) edges.set(id, edge);
    keys.forEach((key) => edges.get(id).keys.add(key));
  }

  const byID = (a, b) => compareNames(a[0], b[0]) || (a[0] < b[0] ? -1 : 1); // the order of the lists must not affect the layout
  return {
    boxes: [...Map.groupBy(graph.nodes, (node) => boxOf.get(node.id))]
      .sort(byID)
      .map(([id, members]) => ({ id, members })),
    edges: [...edges].sort(byID).map(([, edge]) => ({ ...edge, keys: [...edge.keys].sort(compareNames) })),
  };
}

/** Returns the pattern that the names of a box's members share, or null. */
export function sharedPattern(members) {
  const shared = likenesses
    .slice(0, 2)
    .find((likeness) => members.every((node) => likeness(node) === likeness(members[0])));
  return shared?.(members[0]) ?? null;
}

const edgeNames = { dead: "dead letters", log: "exchange log", alternate: "alternate" };

function labelOf({ kind, keys }) {
  return edgeNames[kind] ?? (keys.length > 2 ? `${keys.length} keys` : keys.join(", "));
}

/**
 * Returns a curve through dagre's waypoints. It leaves and enters the boxes at the sides that face each other. One that
 * leads back to the left does so near a corner, so that it does not merge with the others.
 */
function curve(waypoints, from, to) {
  const side = to.x > from.x ? 0.5 : -0.5;
  const heightAt = (end, next) => (side > 0 ? end.y : end.y + (next.y > end.y ? box.height : -box.height) / 3);
  const points = [
    { x: from.x + side * from.width, y: heightAt(from, waypoints[1]) },
    ...waypoints.slice(1, -1),
    { x: to.x - side * to.width, y: heightAt(to, waypoints.at(-2)) },
  ];
  const segments = points.slice(1).map((p, i) => {
    const middle = (points[i].x + p.x) / 2;
    return `C${middle},${points[i].y} ${middle},${p.y} ${p.x},${p.y}`;
  });
  return `M${points[0].x},${points[0].y}${segments.join("")}`;
}

/** Returns a curve that leaves the bottom of a box and returns there, through the place that dagre has given its label. */
function loop(label, { x, y }) {
  const bottom = y + box.height / 2;
  const depth = bottom + (Math.max(label.y - bottom, 12) * 4) / 3;
  return `M${x + 48},${bottom}C${x + 56},${depth} ${x - 56},${depth} ${x - 48},${bottom}`;
}

/** Returns {width, height, places, edges} for the result of condense. places has the centre of each box by its ID. */
export function layOut({ boxes, edges }) {
  const stages = [...new Set(boxes.map(({ members }) => kinds[members[0].kind].stage))].sort();
  const columnOf = new Map(boxes.map(({ id, members }) => [id, stages.indexOf(kinds[members[0].kind].stage)]));

  const graph = new Graph().setGraph({
    rankdir: "LR",
    nodesep: 14,
    edgesep: 12,
    ranksep: 28,
    marginx: 16,
    marginy: 16,
    acyclicer: "greedy",
  });
  boxes.forEach(({ id, members }) => graph.setNode(id, { ...box, width: widthOf(members) }));
  for (const edge of edges) {
    const span = columnOf.get(edge.to) - columnOf.get(edge.from);
    const label = labelOf(edge);

    graph.setEdge(edge.from, edge.to, {
      ...edge,
      label,
      labelpos: "c",
      width: span > 1 && label.length <= columnLength ? 1 : label.length * 6, // an edge that passes a column has room for its label there
      height: label ? 16 : 0,
      minlen: Math.max(span, 1),
      weight: span < 0 ? 1 : 4, // the lightest edge of a loop is drawn from right to left
    });
  }
  layout(graph);

  return {
    ...graph.graph(),
    places: new Map(graph.nodes().map((id) => [id, graph.node(id)])),
    edges: graph.edges().map((ends) => ({
      ...graph.edge(ends),
      d:
        ends.v === ends.w
          ? loop(graph.edge(ends), graph.node(ends.v))
          : curve(graph.edge(ends).points, graph.node(ends.v), graph.node(ends.w)),
    })),
  };
}
