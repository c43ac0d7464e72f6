// Time series charts, drawn by uPlot.
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "./lib/preact-hooks.js";
import uPlot from "./lib/uplot.js";
import { Card, html } from "./components.js";
import { age, compact, count } from "./format.js";
import { scaleOf, scaleOfStates } from "./scale.js";
import { theme } from "./state.js";

const maxMarkedPoints = 100;

// A pause is drawn as a gap if it is this many times as long as the usual one, and at least minGap ms.
const gapFactor = 3;
const minGap = 5000;

/** Resolves a color of console.css, because a canvas cannot use CSS variables. */
const color = (name) =>
  getComputedStyle(document.documentElement)
    .getPropertyValue("--" + name)
    .trim();

const clock = (seconds, withSeconds) =>
  new Date(seconds * 1000).toLocaleTimeString("sv-SE").slice(0, withSeconds ? 8 : 5);

/** Labels the time axis. A range of days shows the date instead of midnight. */
function timeLabels(_, ticks, i, space, step) {
  const date = (seconds) => new Date(seconds * 1000).toLocaleDateString("sv-SE").slice(5);
  return ticks.map((t) => (step >= 3600 && clock(t) === "00:00" ? date(t) : clock(t, step < 60)));
}

/** Returns the options of a vertical axis that has the ticks of scale.current. */
function fittedAxis(scale) {
  const labels = () => scale.current.ticks.map((tick) => tick.label);
  return {
    splits: () => scale.current.ticks.map((tick) => tick.at),
    values: labels,
    size: () => Math.max(64, ...labels().map((label) => 16 + 7 * label.length)),
  };
}

/** Returns the indexes of the points that have a gap on both sides, and so no line. */
const lonePoints = (values) =>
  [...values.keys()].filter((i) => values[i] != null && values[i - 1] == null && values[i + 1] == null);

const fieldMarks = {
  show: (plot) => plot.data[0].length < maxMarkedPoints,
  filter: (plot, i, showsAll) => (showsAll ? null : lonePoints(plot.data[i])),
  size: 4,
};

function options(series, container, onCursor, scale) {
  const fit = Boolean(scale.current);
  const axis = { stroke: color("muted"), font: "11px Inter, sans-serif", ticks: { show: false } };
  return {
    width: container.clientWidth,
    height: container.clientHeight,
    padding: [10, 20, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false } },
    hooks: { setCursor: [(plot) => onCursor(plot.cursor.idx)] },
    scales: { y: { range: fit ? () => [-0.1, 1.1] : (_, min, max) => [0, Math.max(max ?? 0, 1) * 1.1] } },
    axes: [
      { ...axis, size: 28, space: fit ? 64 : 80, grid: { show: false }, values: timeLabels },
      {
        ...axis,
        size: 52,
        space: 36,
        grid: { stroke: color("line"), width: 1 },
        values: (_, ticks) => ticks.map(compact),
        ...(fit && fittedAxis(scale)),
      },
    ],
    series: [
      {},
      ...series.map((s) => ({
        stroke: color(s.color),
        fill: series.length < 3 && !fit ? color(s.color) + "14" : null,
        width: 1.75,
        points: fit ? { ...fieldMarks } : { show: false },
        ...(s.stepped && { paths: uPlot.paths.stepped({ align: 1 }) }),
      })),
    ],
  };
}

/**
 * Draws points in the `seconds` before end, and returns {container, pointed}: the ref for the chart's element, and the
 * point under the pointer. fitted is a result of scaleOf; without it, the scale starts at zero.
 */
function usePlot({ points, series, seconds, end, fitted }) {
  const container = useRef();
  const plot = useRef();
  const scale = useRef();
  scale.current = fitted;
  const [cursor, setCursor] = useState(null);
  const shape = theme.use() + JSON.stringify(series);
  const shown = points.filter((point) => point.timestamp >= end - seconds * 1000);

  useLayoutEffect(() => {
    const created = new uPlot(
      options(series, container.current, setCursor, scale),
      [[], ...series.map(() => [])],
      container.current,
    );
    const resize = new ResizeObserver(([entry]) => created.setSize(entry.contentRect));
    resize.observe(container.current);
    plot.current = created;
    return () => {
      resize.disconnect();
      created.destroy();
    };
  }, [shape]);

  useEffect(() => {
    plot.current.batch(() => {
      plot.current.setData([
        shown.map((point) => point.timestamp / 1000),
        ...series.map((s) => shown.map((point) => (point.isGap ? null : (s.value(point) ?? null)))),
      ]);
      plot.current.setScale("x", { min: end / 1000 - seconds, max: end / 1000 });
    });
  }, [shape, points, seconds, end]);

  return { container, pointed: shown[cursor]?.isGap ? undefined : shown[cursor] };
}

/** Interrupts the line in each unusually long pause, and before each point that is marked with afterGap. */
function withGaps(points) {
  const pauses = points.slice(1).map((point, i) => point.timestamp - points[i].timestamp);
  const usual = pauses.toSorted((a, b) => a - b)[Math.floor((pauses.length - 1) * 0.75)];
  const longest = Math.max(usual * gapFactor, minGap);
  return points.flatMap((point, i) =>
    pauses[i] > longest || points[i + 1]?.afterGap
      ? [point, { timestamp: point.timestamp + pauses[i] / 2, isGap: true }]
      : [point],
  );
}

/** Draws one field on its own scale. points is a list of at least one {timestamp, value, state, digits}, and end is in ms. */
export function FieldChart({ name, points, seconds, end }) {
  const stepped = points.every((point) => point.state);
  const fitted = useMemo(() => (stepped ? scaleOfStates(points) : scaleOf(points.map((p) => p.value))), [points]);
  const line = useMemo(() => withGaps(points), [points]);
  const series = [{ color: "accent", stepped, value: (p) => fitted.position(p.value) }];
  const { container, pointed } = usePlot({ points: line, series, seconds, end, fitted });

  const current = pointed ?? points.at(-1);
  const ticks = fitted.ticks.map((tick) => tick.label).join("; ");
  return html`
    <li>
      <p>
        <span>${name}</span><b>${current.state ?? current.digits ?? String(current.value)}</b>
        <span class="chart-time">${current === pointed ? clock(current.timestamp / 1000, true) : age(current.timestamp)}</span>
      </p>
      <div class="chart" ref=${container} role="img" aria-label="${name} over time, with ticks at ${ticks}" />
    </li>`;
}

/**
 * Draws the last `seconds` of points, each with a timestamp in ms. series is a list of {label, color, value(point)}.
 * The legend shows the values under the pointer, or else the latest.
 */
export function Chart({ title, points, series, seconds, format = count, actions }) {
  const line = useMemo(() => withGaps(points), [points]);
  const { container, pointed } = usePlot({
    points: line,
    series,
    seconds,
    end: points.at(-1)?.timestamp ?? Date.now(),
  });
  const current = pointed ?? points.at(-1);
  return html`
    <${Card} title=${title} actions=${pointed ? html`<span class="chart-time">${clock(current.timestamp / 1000, true)}</span>` : actions}>
      <div class="chart" ref=${container} role="img" aria-label="${title} over time" />
      <ul class="legend">
        ${series.map(
          (s) => html`
          <li><i style=${{ background: `var(--${s.color})` }} /><span>${s.label}</span><b>${format(current && s.value(current))}</b></li>`,
        )}
      </ul>
    <//>`;
}

/** Collects sample(data) whenever data changes, for charts without server-side history. It keeps one hour. */
export function useSamples(data, sample) {
  const [points, setPoints] = useState([]);
  useEffect(() => {
    const timestamp = Date.now();
    if (data)
      setPoints((all) => [
        ...all.filter((point) => point.timestamp > timestamp - 3600e3),
        { timestamp, ...sample(data) },
      ]);
  }, [data]);
  return points;
}
