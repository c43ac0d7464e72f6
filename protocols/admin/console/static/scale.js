// The vertical scale of a field of a payload, whose values may be any finite numbers.

const exact = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 15 });
const scientific = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 15, notation: "scientific" });

// Values that differ by less than this fraction are drawn as equal, because their ticks could not be told apart.
const resolution = 1e-12;
const smallestSpan = 1e-300;

/**
 * Returns {position, ticks} for a list of at least one number. position maps each of them into the range from 0 to 1,
 * and a tick is {at, label} with such a position. uPlot gets only positions, because its own search for ticks does not
 * end if a number is too large to change by a step.
 */
export function scaleOf(values) {
  const min = values.reduce((a, b) => Math.min(a, b));
  const max = values.reduce((a, b) => Math.max(a, b));
  const size = Math.max(-min, max);
  const format = size >= 1e12 || (size > 0 && size < 1e-4) ? scientific : exact;
  const label = (value) => (value === 0 ? "0" : format.format(value));

  const halfSpan = max / 2 - min / 2; // the whole may overflow
  if (halfSpan <= Math.max(size * resolution, smallestSpan))
    return { position: () => 0.5, ticks: [{ at: 0.5, label: label(max) }] };

  // The largest round step of which two fit. It gives two to five ticks.
  const power = Number(`1e${Math.floor(Math.log10(halfSpan))}`);
  const roundStep = power * ([5, 2].find((factor) => power * factor <= halfSpan) ?? 1);
  const step = values.every(Number.isInteger) ? Math.max(roundStep, 1) : roundStep;

  const position = (value) => (value / 2 - min / 2) / halfSpan;
  const first = Math.floor(min / step);
  const ticks = Array.from({ length: 7 }, (_, i) => (first + i) * step)
    .map((value) => ({ at: position(value), label: label(value) }))
    .filter(({ at }) => at > -0.05 && at < 1.05);
  return { position, ticks };
}

/** Returns a scale like that of scaleOf for points that are {value, state}, where value is 0 or 1 and state its text. */
export function scaleOfStates(points) {
  const labels = new Map(points.map(({ value, state }) => [value, state]));
  const ticks = [0, 1].filter((at) => labels.has(at)).map((at) => ({ at, label: labels.get(at) }));
  return { position: (value) => value, ticks };
}
