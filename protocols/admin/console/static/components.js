// Building blocks of the pages. Names and payloads are untrusted: always render them as text children.
import htm from "./lib/htm.js";
import icons from "./lib/icons.js";
import { h } from "./lib/preact.js";
import { useEffect, useLayoutEffect, useRef, useState } from "./lib/preact-hooks.js";
import { useApi, withQuery } from "./api.js";
import { count, protocolNames } from "./format.js";
import { isOutage } from "./freshness.js";
import { href, hrefWith, route, selectedVhost, setQuery, vhosts } from "./state.js";

/** Tagged template for Preact elements. It creates DOM nodes directly and never parses values as HTML. */
export const html = htm.bind(h);

export function Icon({ name }) {
  return html`<svg class="icon" viewBox="0 0 24 24" aria-hidden="true">${icons[name].map(([tag, attributes]) => h(tag, attributes))}</svg>`;
}

const discardingIcons = ["trash", "eraser"];

/** A button that discards data looks dangerous. Its icon says so, or else discards does. */
export function Button({
  icon,
  variant = "plain",
  discards = discardingIcons.includes(icon),
  label,
  children,
  ...attributes
}) {
  return html`
    <button type="button" class="btn btn-sm btn-${variant} ${discards ? "btn-discard" : ""}" aria-label=${label} title=${label} ...${attributes}>
      ${icon && html`<${Icon} name=${icon} />`}${children}
    </button>`;
}

/** tone is a protocol, or good, warn, bad or neutral. */
export function Badge({ tone = "neutral", title, children }) {
  return html`<span class="badge tone-${tone}" title=${title}>${children}</span>`;
}

export function Protocol({ name }) {
  return html`<${Badge} tone=${name}>${protocolNames[name] ?? name}<//>`;
}

export function Muted({ children }) {
  return html`<span class="text-body-secondary">${children}</span>`;
}

export function Link({ to, query = {}, children }) {
  return html`<a class="name" href=${withQuery(href(...to), query)}>${children}</a>`;
}

/** parent is the [title, segment] of the list that the page belongs to. */
export function Page({ title, parent, badges, description, actions, children }) {
  useEffect(() => {
    document.title = `${title} · Trivium`;
  }, [title]);
  return html`
    <header class="page-header">
      <div>
        ${parent && html`<a class="parent" href=${href(parent[1])}><${Icon} name="chevron-left" />${parent[0]}</a>`}
        <div class="page-title"><h1>${title}</h1>${badges}</div>
        ${description && html`<p>${description}</p>`}
      </div>
      <div class="actions">${actions}</div>
    </header>
    ${children}`;
}

export function Card({ title, note, actions, children }) {
  return html`
    <section class="card">
      ${
        (title || actions) &&
        html`
        <div class="card-header">
          <div><h2>${title}</h2>${note && html`<p>${note}</p>`}</div>
          <div class="actions">${actions}</div>
        </div>`
      }
      ${children}
    </section>`;
}

/** Returns the width of an element in pixels, or 0 before it is drawn. */
export function useWidth(ref) {
  const [width, setWidth] = useState(0);
  useLayoutEffect(() => {
    const observer = new ResizeObserver(() => setWidth(ref.current?.clientWidth ?? 0));
    observer.observe(ref.current);
    setWidth(ref.current.clientWidth);
    return () => observer.disconnect();
  }, []);
  return width;
}

/** Lets its one child scroll sideways. While that is too wide, the keyboard can reach and scroll it. */
export function Scroller({ label = "Table", children }) {
  const element = useRef();
  const [scrolls, setScrolls] = useState(false);
  useLayoutEffect(() => {
    const scroller = element.current;
    const observer = new ResizeObserver(() => setScrolls(scroller.scrollWidth > scroller.clientWidth));
    [scroller, scroller.firstElementChild].forEach((observed) => observer.observe(observed));
    return () => observer.disconnect();
  }, []);
  const focusable = scrolls && { tabindex: 0, role: "group", "aria-label": `${label}, scrolls sideways` };
  return html`<div class="table-responsive" ref=${element} ...${focusable}>${children}</div>`;
}

const minTileWidth = 140; // pixels, with the gap

/** Returns how many tiles are in the row of each. The rows are as even as can be, and none has a single tile. */
function tilesInRow(tiles, width) {
  const fitting = Math.max(Math.floor(width / minTileWidth), 2);
  const rows = Math.max(Math.min(Math.ceil(tiles / fitting), Math.floor(tiles / 2)), 1);
  const sizes = Array.from({ length: rows }, (_, row) => Math.floor((tiles + row) / rows));
  return sizes.flatMap((size) => Array(size).fill(size));
}

/** items is a list of [label, value, detail]. False items are skipped. */
export function Stats({ items }) {
  const element = useRef();
  const tiles = items.filter(Boolean);
  const inRow = tilesInRow(tiles.length, useWidth(element));
  return html`
    <dl class="stats" ref=${element}>
      ${tiles.map(
        ([label, value, detail], i) => html`
        <div class="card" style=${{ "--in-row": String(inRow[i]) }}>
          <dt>${label}</dt><dd>${value}</dd>${detail && html`<dd class="detail">${detail}</dd>`}
        </div>`,
      )}
    </dl>`;
}

/** items is a list of [label, value]. Items without a value are skipped. */
export function Facts({ items }) {
  return html`
    <dl class="facts">
      ${items.filter((item) => item && item[1] != null && item[1] !== "").map(([label, value]) => html`<dt>${label}</dt><dd>${value}</dd>`)}
    </dl>`;
}

export const asText = (value) => (typeof value === "string" ? value : JSON.stringify(value));

/** Shows the entries of an object, such as queue arguments. */
export function Pairs({ of }) {
  const entries = Object.entries(of ?? {});
  if (!entries.length) return html`<${Muted}>None<//>`;
  return html`<span class="pairs">${entries.map(([key, value]) => html`<code>${key}: ${asText(value)}</code>`)}</span>`;
}

export function Empty({ icon = "inbox", title, children }) {
  return html`<div class="empty"><${Icon} name=${icon} /><strong>${title}</strong>${children && html`<p>${children}</p>`}</div>`;
}

export function Alert({ tone = "danger", children }) {
  return html`<div class="alert alert-${tone}" role="alert"><${Icon} name="triangle-exclamation-point" /><div>${children}</div></div>`;
}

export function Loading() {
  return html`<div class="empty" role="status"><span class="spinner-border spinner-border-sm" />Loading…</div>`;
}

/** Renders children(data) for a result of useApi, or its loading or error state. The shell reports old data. */
export function Loaded({ result: { data, error }, children }) {
  if (error?.status === 404)
    return html`<${Empty} icon="search" title="Not found">It does not exist, or it has been deleted.<//>`;
  if (error?.status === 401) return html`<${Empty} icon="shield" title="Access denied">${error.message}<//>`;
  const isReported = data != null && isOutage(error);
  return html`
    ${error && !isReported && html`<${Alert}>${error.message}${data != null && " The data below may be out of date."}<//>`}
    ${data != null ? children(data) : !error && html`<${Loading} />`}`;
}

/** A row of buttons of which one is selected. options maps values to labels. */
export function Choice({ label, options, value, onChange }) {
  return html`
    <div class="choice" role="group" aria-label=${label}>
      ${Object.entries(options).map(
        ([key, text]) => html`
        <button type="button" aria-pressed=${key === value} onClick=${() => onChange(key)}>${text}</button>`,
      )}
    </div>`;
}

/** tabs maps names to [label, render]. The selected tab is part of the URL. */
export function Tabs({ tabs }) {
  const names = Object.keys(tabs).filter((name) => tabs[name]);
  const { segments, query } = route.use();
  const selected = names.includes(query.tab) ? query.tab : names[0];
  return html`
    <nav class="nav nav-underline" aria-label="Sections">
      ${names.map(
        (name) => html`
        <a class="nav-link ${name === selected ? "active" : ""}" aria-current=${name === selected ? "page" : null}
          href=${withQuery(href(...segments), { kind: query.kind, tab: name })}>${tabs[name][0]}</a>`,
      )}
    </nav>
    <div class="stack" key=${selected}>${tabs[selected][1]()}</div>`;
}

/** columns is a list of {title, cell(row), sort, numeric, wide}. False columns are skipped, and wide ones on a phone. */
export function Table({ columns, rows, rowKey, sort, descending, onSort, empty }) {
  if (!rows.length) return empty;
  columns = columns.filter(Boolean);
  const align = (column) => (column.numeric || !column.title ? "text-end" : "") + (column.wide ? " wide" : "");
  const heading = (column) => {
    if (!column.title) return html`<th><span class="visually-hidden">Actions</span></th>`;
    if (!onSort || !column.sort) return html`<th class=${align(column)}>${column.title}</th>`;
    const active = column.sort === sort;
    return html`
      <th class=${align(column)} aria-sort=${active ? (descending ? "descending" : "ascending") : null}>
        <button type="button" onClick=${() => onSort(column.sort, active ? !descending : Boolean(column.numeric))}>
          ${column.title}${active && html`<${Icon} name=${descending ? "chevron-down" : "chevron-up"} />`}
        </button>
      </th>`;
  };
  return html`
    <${Scroller}>
      <table class="table table-hover">
        <thead><tr>${columns.map(heading)}</tr></thead>
        <tbody>
          ${rows.map(
            (row) => html`
            <tr key=${rowKey?.(row)}>${columns.map((column) => html`<td class=${align(column)}>${column.cell(row)}</td>`)}</tr>`,
          )}
        </tbody>
      </table>
    <//>`;
}

/** A numeric column that shows zero in a lighter color. field is a path such as "a.b". */
export function numberColumn(title, field, format = count) {
  const cell = (row) => {
    const value = field.split(".").reduce((object, name) => object?.[name], row);
    return html`<span class=${value ? "" : "zero"}>${format(value)}</span>`;
  };
  return { title, sort: field, numeric: true, cell };
}

/** Returns a column that is hidden on a phone, to leave room for the more important ones. */
export const wide = (column) => column && { ...column, wide: true };

/** The tenant column, if a list can span several. */
export function vhostColumn() {
  return (
    vhosts.get().length > 1 &&
    !selectedVhost.get() && {
      title: "Tenant",
      sort: "vhost",
      wide: true,
      cell: (row) => html`<${Muted}>${row.vhost}<//>`,
    }
  );
}

/** Names the tenant of a page that shows only one. If the user has several, it offers the others. */
export function TenantChoice({ vhost }) {
  const names = vhosts.use();
  if (names.length < 2 || selectedVhost.get() === vhost) return html`<${Muted}>Tenant ${vhost}<//>`;

  function onChange(event) {
    const parameter = selectedVhost.get() ? "tenant" : "vhost";
    location.hash = hrefWith({ vhost: null, page: null, focus: null, [parameter]: event.target.value });
  }
  return html`
    <select class="form-select form-select-sm tenant-choice" aria-label="Shown for" value=${vhost} onChange=${onChange}>
      ${names.map((name) => html`<option value=${name}>Tenant ${name}</option>`)}
    </select>`;
}

/** A search field that reports its text after a pause in typing. */
export function Search({ label, value = "", onChange }) {
  const [text, setText] = useState(value);

  // The value follows a change a moment later, and must not erase what has been typed meanwhile.
  const reported = useRef(value);
  useLayoutEffect(() => {
    if (value !== reported.current) setText(value);
    reported.current = value;
  }, [value]);

  function report() {
    if (text === reported.current) return;
    reported.current = text;
    onChange(text);
  }
  useEffect(() => {
    const timer = setTimeout(report, 250);
    return () => clearTimeout(timer);
  }, [text]);
  return html`
    <label class="search">
      <${Icon} name="search" />
      <input type="search" class="form-control form-control-sm" placeholder=${label} aria-label=${label} aria-keyshortcuts="/"
        value=${text} onInput=${(event) => setText(event.target.value)} />
    </label>`;
}

export function Pager({ text, onPrevious, onNext }) {
  return html`
    <div class="card-footer">
      <span>${text}</span>
      <div class="actions">
        <${Button} icon="chevron-left" label="Previous page" disabled=${!onPrevious} onClick=${onPrevious} />
        <${Button} icon="chevron-right" label="Next page" disabled=${!onNext} onClick=${onNext} />
      </div>
    </div>`;
}

/** The footer of a list that is cut. children say what is left out, and onMore, if there is one, goes on. */
export function Cut({ onMore, busy, action = "Show more", children }) {
  return html`
    <div class="card-footer">
      <span>${children}</span>
      ${onMore && html`<${Button} disabled=${busy} onClick=${onMore}>${action}<//>`}
    </div>`;
}

const pageSize = 50;

/** Returns the rows of the page that the address names, and the pager, which is false if there is only one page. */
export function usePageOf(rows) {
  const pages = Math.max(Math.ceil(rows.length / pageSize), 1);
  const page = Math.min(Math.max(parseInt(route.use().query.page) || 1, 1), pages);
  const first = (page - 1) * pageSize;
  const shown = rows.slice(first, first + pageSize);
  const goTo = (other) => (other >= 1 && other <= pages ? () => setQuery({ page: other }) : null);
  const range = `${count(first + 1)}–${count(first + shown.length)} of ${count(rows.length)}`;
  return [shown, pages > 1 && html`<${Pager} text=${range} onPrevious=${goTo(page - 1)} onNext=${goTo(page + 1)} />`];
}

/** A Table for a long array. With text(row), it has a search field. The search and the page are part of the URL. */
export function PagedTable({ rows, noun, text, empty, ...table }) {
  const { query } = route.use();
  const search = text ? query.search : "";
  const wanted = search?.trim().toLowerCase();
  const [shown, pager] = usePageOf(wanted ? rows.filter((row) => text(row).toLowerCase().includes(wanted)) : rows);
  const onSearch = (typed) => setQuery({ search: typed, page: null });
  return html`
    ${text && html`<div class="toolbar"><${Search} label="Search ${noun}" value=${search} onChange=${onSearch} /></div>`}
    <${Table} ...${table} rows=${shown} empty=${wanted ? html`<${Empty} icon="search" title="No ${noun} match “${search}”" />` : empty} />
    ${pager}`;
}

/**
 * A table of an API list. The server searches, sorts and pages; those settings are part of the URL.
 * keyField names the field in whose byte order the server pages a list that is too long to sort.
 */
export function List({
  url,
  noun,
  columns,
  icon,
  hint,
  actions,
  maxSorted = Infinity,
  keyField,
  searchParameter = "name",
  rowKey = (row) => `${row.vhost}\0${row.name}`,
}) {
  const { search, sort, desc, cursor, page: pageText } = route.use().query;
  const page = Math.max(parseInt(pageText) || 1, 1);
  const [tooLong, setTooLong] = useState(null); // the search whose matches the server has refused to sort
  const isByKey = keyField && !desc && (sort ?? keyField) === keyField;
  const isInByteOrder = isByKey && (Boolean(cursor) || tooLong === (search ?? ""));

  // Only a sorted list has 2 before 10. Within a tenant, the server sorts by the key.
  let order = sort ?? columns.find((column) => column?.sort === "name")?.sort;
  if (isByKey) order = isInByteOrder ? null : "vhost";
  const result = useApi(
    withQuery(url, {
      page,
      page_size: pageSize,
      cursor,
      [searchParameter]: search,
      sort: order,
      sort_reverse: Boolean(desc),
    }),
  );
  const outOfRange = result.error?.kind === "page_out_of_range"; // rows were deleted
  useEffect(() => {
    if (outOfRange) setQuery({ page: null });
  }, [outOfRange]);
  const cannotSort = isByKey && !isInByteOrder && result.error?.status === 400;
  useEffect(() => {
    if (cannotSort) setTooLong(search ?? "");
  }, [result.error]);
  const empty = result.data?.partial
    ? html`<${Empty} icon="search" title="No ${noun} found so far" />`
    : search
      ? html`<${Empty} icon="search" title="No ${noun} match “${search}”" />`
      : html`<${Empty} icon=${icon} title="No ${noun}">${hint}<//>`;
  return html`
    <${Card}>
      <div class="toolbar">
        <${Search} label="Search ${noun}" value=${search} onChange=${(text) => setQuery({ search: text, page: null, cursor: null })} />
        <div class="actions">${actions}</div>
      </div>
      <${Loaded} result=${outOfRange || cannotSort ? {} : result}>${(data) => {
        const first = (data.page - 1) * pageSize;
        const range = `${count(first + 1)}–${count(first + data.item_count)} of ${data.partial ? "at least " : ""}${count(data.filtered_count)}${cursor ? " more" : ""}${isInByteOrder ? ", in the order of their characters: 10 comes before 2" : ""}`;
        // A search of a long list stops early, and continues at the cursor.
        let onNext = data.cursor ? () => setQuery({ cursor: data.cursor, page: null }) : null;
        if (page < data.page_count) onNext = () => setQuery({ page: page + 1 });
        let onPrevious = cursor ? () => setQuery({ cursor: null }) : null;
        if (page > 1) onPrevious = () => setQuery({ page: page - 1 });
        return html`
          <${Table} columns=${columns} rows=${data.items} rowKey=${rowKey} empty=${empty} sort=${sort} descending=${Boolean(desc)}
            onSort=${data.total_count > maxSorted ? null : (field, descending) => setQuery({ sort: field, desc: descending, page: null, cursor: null })} />
          ${data.missing_data_groups && html`<div class="toolbar"><${Muted}>The ${noun} in data group ${data.missing_data_groups.join(", ")} are missing: no leader answered.<//></div>`}
          ${
            (data.item_count > 0 || onNext || cursor) &&
            html`
            <${Pager} text=${data.item_count > 0 ? range : data.cursor ? "The search is not finished" : "No more matches"} onPrevious=${onPrevious} onNext=${onNext} />`
          }`;
      }}<//>
    <//>`;
}
