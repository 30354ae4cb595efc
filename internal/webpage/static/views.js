// Turns parts of the state into elements. Strings only ever become text nodes.

/** @import {Chart, Disk, Fact, Host, LogEvent, Rack, Repair, Server, Table, Verdict} from './types.js' */

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {string} className
 * @param {(Node | string)[]} children
 */
function element(tag, className, ...children) {
  const node = document.createElement(tag);
  node.className = className;
  node.append(...children);
  return node;
}

/** @type {(className: string, ...children: (Node | string)[]) => HTMLElement} */
const div = (className, ...children) => element('div', className, ...children);

/**
 * Escapes control characters, and those that would reverse the text around a name.
 * @param {string} text
 */
export function visible(text) {
  return text.replace(/[\p{Cc}\p{Bidi_Control}]/gu, (c) => `\\u${c.charCodeAt(0).toString(16).padStart(4, '0')}`);
}

/** @type {(text: string, className?: string) => HTMLElement} */
const span = (text, className = '') => element('span', className, visible(text));

/**
 * Sets the quoted commands of a sentence as code. One with a quoted argument stays as it is.
 * @param {string} text
 */
function withCommands(text) {
  return visible(text).split(/'(distrifs [^']*[^' :=$\\])'/).map((part, i) => (i % 2 ? element('code', '', part) : part));
}

/** @param {string} text */
const note = (text) => element('p', 'note', ...withCommands(text));

/** @type {(url: string, text: string) => HTMLElement} */
const link = (url, text) => Object.assign(element('a', '', visible(text)), { href: url });

/** @type {(percent: number, label: string) => HTMLElement} */
function bar(percent, label) {
  const filled = div('');
  filled.style.width = `${percent}%`;
  return Object.assign(div('bar', filled), { role: 'meter', ariaValueNow: `${Math.round(percent)}`, ariaLabel: label });
}

/** @param {{verdict: Verdict, leaderURL?: string}} state */
export function verdict({ verdict: { severity, headline, problems }, leaderURL }) {
  const rows = problems.map((p) => div(`problem ${p.severity}`,
    span(p.severity === 'ok' ? 'note' : p.severity, 'mark'), span(p.summary), div('note', ...withCommands(p.remedy))));
  if (rows.length === 0) {
    rows.push(note('Every chunk has all its replicas or shards. There is nothing to do.'));
  }
  if (leaderURL) {
    rows.push(element('p', '', link(leaderURL, `Open ${leaderURL}`)));
  }
  return [div(`card verdict ${severity}`, element('h1', '', headline), ...rows)];
}

/** @param {Fact[]} list */
export function facts(list) {
  return list.map((f) => div('card', span(f.name, 'note'), element('strong', '', f.value), span(f.note, 'note')));
}

/**
 * Resolves when the images are ready, so that they replace the old ones without flicker.
 * @param {Chart[]} list
 */
export function charts(list) {
  return Promise.all(list.map(async ({ title, legend, svg }) => {
    const image = element('img', '');
    image.alt = `${title} over time`;
    image.src = `data:image/svg+xml,${encodeURIComponent(svg)}`;
    await image.decode();
    return div('card', element('h2', '', title), div('legend note', ...legend.map((text) => span(text))), image);
  }));
}

/** @param {Repair & {most: number}} state `most` is the largest `left` of this repair. */
export function repair({ left, most, text, repaired, conversions }) {
  const converting = conversions.map((line) => element('p', '', span(`Converting: ${line}.`)));
  if (left === 0) {
    return [element('p', '', 'Nothing needs to be copied.'), note(repaired), ...converting];
  }
  const progress = `${(most - left).toLocaleString()} of ${most.toLocaleString()} chunks copied`;
  return [element('p', '', progress), bar(100 * (1 - left / most), 'Repair progress'), note(text), ...converting];
}

/** @param {Table} t */
export function table(t) {
  const head = element('tr', '', ...t.columns.map((name) => element('th', '', name)));
  const rows = t.rows.map((row) => element('tr', row.severity, ...row.cells.map((text, i) => {
    const cell = element('td', i === t.key ? 'key' : '', i === 0 && row.link ? link(row.link, text) : span(text));
    cell.dataset.column = t.columns[i];
    return cell;
  })));
  return [div('scroll', element('table', '', ...(rows.length > 0 ? [head, ...rows] : []))), note(t.note)];
}

/** Up to this many hosts need no overview, unless they are in racks. */
const fewHosts = 6;

/**
 * One tile for each host, filled as far as its disks are.
 * @param {Rack[]} list
 */
export function racks(list) {
  const named = list.some((rack) => rack.name);
  if (!named && list.every((rack) => rack.hosts.length <= fewHosts)) {
    return [];
  }
  return list.map((rack) => {
    const tiles = div('tiles', ...rack.hosts.map(({ name, severity, used }) => {
      const tile = element('button', severity, { ok: '', warning: '!', critical: '×' }[severity]);
      tile.value = name;
      tile.title = `${visible(name)}: ${severity}, ${used}% used`;
      tile.style.setProperty('--used', `${used}%`);
      return tile;
    }));
    return div('rack', named ? div('note', span(rack.name || 'no rack')) : '', tiles);
  });
}

/** @param {Disk} d */
function disk(d) {
  const path = Object.assign(span(d.path, 'note'), { title: visible(d.path) });
  return div(`disk ${d.severity}`, div('line', path, span(d.note, d.severity === 'ok' ? 'note' : 'mark')), bar(d.used, 'Space used'));
}

/** @param {Server} s */
function server(s) {
  return div(s.severity, div('line', span(s.name), span(s.state, 'mark')), div('note', s.note), ...s.disks.map(disk));
}

/** @param {{hosts: Host[], note: string}} storage */
export function hosts(storage) {
  const cards = storage.hosts.map((h) => div(`host ${h.severity}`,
    div('line', element('h3', '', span(h.name)), span(h.rack ?? '', 'note')), div('servers', ...(h.servers ?? []).map(server))));
  return [div('hosts', ...cards), note(storage.note)];
}

const eventTime = new Intl.DateTimeFormat(undefined, {
  month: 'short', day: 'numeric', hour: '2-digit', minute: '2-digit', second: '2-digit', hourCycle: 'h23',
});

/** @param {LogEvent[]} list */
export function events(list) {
  return list.map((e) => div(`event ${e.level}`, span(eventTime.format(e.unix_ms), 'note'), span(e.level, 'mark'),
    div('', span(e.detail ? `${e.message}: ${e.detail}` : e.message), e.count > 1 ? span(` (${e.count.toLocaleString()} times)`, 'note') : '')));
}
