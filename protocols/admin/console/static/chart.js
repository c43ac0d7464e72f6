// Time series charts, drawn by uPlot.
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "./lib/preact-hooks.js";
import uPlot from "./lib/uplot.js";
import { Card, html } from "./components.js";
import { compact, count } from "./format.js";
import { scaleOf } from "./scale.js";
import { theme } from "./state.js";

const maxMarkedPoints = 100;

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
      { ...axis, size: 28, space: 80, grid: { show: false }, values: timeLabels },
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
        points: { show: fit ? (plot) => plot.data[0].length < maxMarkedPoints : false, size: 4 },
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
        ...series.map((s) => shown.map((point) => s.value(point) ?? null)),
      ]);
      plot.current.setScale("x", { min: end / 1000 - seconds, max: end / 1000 });
    });
  }, [shape, points, seconds]);

  return { container, pointed: shown[cursor] };
}

/** Draws one field on its own scale. points is a list of at least one {timestamp, value}, and end is in ms. */
export function FieldChart({ name, points, seconds, end }) {
  const fitted = useMemo(() => scaleOf(points.map((point) => point.value)), [points]);
  const series = [{ color: "accent", value: (point) => fitted.position(point.value) }];
  const { container, pointed } = usePlot({ points, series, seconds, end, fitted });
  const ticks = fitted.ticks.map((tick) => tick.label).join("; ");
  return html`
    <li>
      <p>
        <span>${name}</span><b>${String((pointed ?? points.at(-1)).value)}</b>
        ${pointed && html`<span class="chart-time">${clock(pointed.timestamp / 1000, true)}</span>`}
      </p>
      <div class="chart" ref=${container} role="img" aria-label="${name} over time, with ticks at ${ticks}" />
    </li>`;
}

/**
 * Draws the last `seconds` of points, each with a timestamp in ms. series is a list of {label, color, value(point)}.
 * The legend shows the values under the pointer, or else the latest.
 */
export function Chart({ title, points, series, seconds, format = count, actions }) {
  const { container, pointed } = usePlot({ points, series, seconds, end: points.at(-1)?.timestamp ?? Date.now() });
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
