// The charts of the numeric fields of a topic's payloads.
import { useMemo, useState } from "../lib/preact-hooks.js";
import { FieldChart } from "../chart.js";
import { Card, html } from "../components.js";

const fieldPoints = 100; // a device may send only the fields that have changed
const maxFields = 40;
const chartedAtFirst = 6;
const month = 30 * 86400e3;

/** Reports whether a field holds a time, by its name or because it is about the present in s, ms, µs or ns. */
function isTimestamp(name, value, now) {
  const words = name.replace(/([a-z])([A-Z])/g, "$1_$2").toLowerCase();
  if (/(^|[\W_])(ts|tst|tmst|time_?stamp|epoch)(_[mun]?s|\.seconds|\.nanos)?$/.test(words)) return true;
  if (/(^|[\W_])(t|time|date|at|seen|updated|created)($|[\W_])/.test(words) && value >= 1e9) return true;
  return [1e3, 1, 1e-3, 1e-6].some((toMs) => Math.abs(value * toMs - now) < month);
}

function Field({ name, points, seconds }) {
  const own = useMemo(
    () =>
      points.flatMap(({ timestamp, numbers }) => {
        const value = numbers.find(([other]) => other === name)?.[1];
        return value === undefined ? [] : [{ timestamp, value }];
      }),
    [points],
  );
  return html`<${FieldChart} name=${name} points=${own} seconds=${seconds} end=${points.at(-1).timestamp} />`;
}

/** Draws the last `range` ms of points, a list of at least one {timestamp, numbers} in the order of time. */
export function Numbers({ points: all, range }) {
  const [chosen, setChosen] = useState(new Map());
  const end = all.at(-1).timestamp;
  const points = useMemo(() => all.filter((point) => point.timestamp >= end - range), [all, range]);
  const seconds = Math.max(Math.ceil((end - points[0].timestamp) / 1000), 10);

  const latest = new Map(points.slice(-fieldPoints).flatMap((point) => point.numbers));
  const fields = [...latest.keys()].slice(0, maxFields);
  const atFirst = fields.filter((name) => !isTimestamp(name, latest.get(name), end)).slice(0, chartedAtFirst);
  const isShown = (name) => chosen.get(name) ?? atFirst.includes(name);
  const toggle = (name) => setChosen(new Map(chosen).set(name, !isShown(name)));

  return html`
    <${Card} title="Numbers" note="Select the fields to chart">
      <div class="choice field-choice" role="group" aria-label="Fields">
        ${fields.map((name) => html`<button type="button" aria-pressed=${isShown(name)} onClick=${() => toggle(name)}>${name}</button>`)}
      </div>
      <ul class="field-charts">
        ${fields.filter(isShown).map((name) => html`<${Field} key=${name} name=${name} points=${points} seconds=${seconds} />`)}
      </ul>
    <//>`;
}
