// The charts of the numeric fields of a topic's payloads.
import { useMemo, useState } from "../lib/preact-hooks.js";
import { FieldChart } from "../chart.js";
import { html } from "../components.js";
import { count, plural } from "../format.js";
import { numberLimits } from "../payload/numbers.js";

const offeredAtFirst = 40;
const chartedAtFirst = 6;
const month = 30 * 86400e3;

/** Reports whether a field holds a time, by its name or because it is about the present in s, ms, µs or ns. */
function isTimestamp(name, value, now) {
  const words = name.replace(/([a-z])([A-Z])/g, "$1_$2").toLowerCase();
  if (/(^|[\W_])(ts|tst|tmst|time_?stamp|epoch)(_[mun]?s|\.seconds|\.nanos)?$/.test(words)) return true;
  if (/(^|[\W_])(t|time|date|at|seen|updated|created)($|[\W_])/.test(words) && value >= 1e9) return true;
  return [1e3, 1, 1e-3, 1e-6].some((toMs) => Math.abs(value * toMs - now) < month);
}

function Field({ name, points, seconds, end }) {
  const own = useMemo(
    () =>
      points.flatMap(({ timestamp, numbers, afterGap }) => {
        const [, value, state, digits] = numbers.find(([other]) => other === name) ?? [];
        return value === undefined ? [] : [{ timestamp, value, state, digits, afterGap }];
      }),
    [points],
  );
  return html`<${FieldChart} name=${name} points=${own} seconds=${seconds} end=${end} />`;
}

/** Returns the fields of points as {name, isTime}: first those that change, then the constant ones, and then times. */
function fieldsOf(points) {
  const fields = new Map();
  for (const { arrived, numbers } of points) {
    for (const [name, value] of numbers) {
      if (!fields.has(name)) fields.set(name, { name, value, isTime: isTimestamp(name, value, arrived) });
      fields.get(name).changes ||= value !== fields.get(name).value;
    }
  }

  const rank = (field) => (field.isTime ? 2 : field.changes ? 0 : 1);
  return [...fields.values()].sort((a, b) => rank(a) - rank(b));
}

/** Says what the charts leave out. older counts the samples that have arrived in the range, but are from before it. */
function Omissions({ isCut, older }) {
  const { fields, levels, numbers } = numberLimits;
  const notes = [
    isCut &&
      `Numbers beyond ${fields} fields, ${levels} levels or ${count(numbers)} samples of a message are not charted.`,
    older > 0 && `The charts leave out ${plural(older, "sample")} whose own time is before this range.`,
  ].filter(Boolean);
  return notes.length > 0 && html`<div class="card-footer">${notes.join(" ")}</div>`;
}

/** Returns the time at which the charts end. That is now, unless the device's clock is ahead, or behind by more than the range. */
function endOf(points, range, now) {
  const last = points.at(-1);
  const isBehind = last.timestamp < now - range && last.arrived >= now - range;
  return isBehind ? last.timestamp : Math.max(now, last.timestamp);
}

/**
 * Draws the `range` ms before now. points is a list of at least one {timestamp, arrived, numbers, isCut} in the order of
 * time.
 */
export function Numbers({ points: all, range, now }) {
  const [chosen, setChosen] = useState(new Map());
  const [offered, setOffered] = useState(offeredAtFirst);
  const end = endOf(all, range, now);

  // If all points are older than the range, the charts reach back to the last one.
  const first = all.findIndex((point) => point.timestamp >= end - range);
  const points = useMemo(() => all.slice(first), [all, first]);
  const seconds = Math.max(Math.ceil((end - points[0].timestamp) / 1000), 10);

  const fields = useMemo(() => fieldsOf(points), [points]);
  const names = fields.map((field) => field.name);
  const atFirst = fields.filter((field) => !field.isTime).slice(0, chartedAtFirst);
  const isShown = (name) => chosen.get(name) ?? atFirst.some((field) => field.name === name);
  const toggle = (name) => setChosen(new Map(chosen).set(name, !isShown(name)));

  return html`
    <ul class="field-charts">
      ${names.filter(isShown).map((name) => html`<${Field} key=${name} name=${name} points=${points} seconds=${seconds} end=${end} />`)}
    </ul>
    <div class="choice field-choice" role="group" aria-label="Fields to chart">
      ${names.slice(0, offered).map((name) => html`<button type="button" aria-pressed=${isShown(name)} onClick=${() => toggle(name)}>${name}</button>`)}
      ${names.length > offered && html`<button type="button" onClick=${() => setOffered(offered * 5)}>${plural(names.length - offered, "more field")}…</button>`}
    </div>
    <${Omissions} isCut=${points.some((point) => point.isCut)} older=${all.slice(0, first).filter((point) => point.arrived >= now - range).length} />`;
}
