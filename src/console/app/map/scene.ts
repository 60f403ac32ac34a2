/** The map's places: boxes with a cell for each replica. The same things are always at the same place. */

export interface Dot {
  id: string;
  project: string;
  job: string;
  index: number;
  node: string;
  state: string;
  version: number;
  ready?: boolean;
  /** Its job has an ongoing incident. */
  unstable?: boolean;
  used?: { cpu: number; memory: number } | null;
}

export interface Connection {
  project: string;
  job: string;
  to: string;
  recent?: number;
  via_proxy?: boolean;
  open: number;
  unanswered: number;
}

export interface Box {
  key: string;
  title: string;
  /** Whether it is a part of the cluster. */
  inside: boolean;
  x: number;
  y: number;
  width: number;
  height: number;
  columns: number;
  dots: Dot[];
}

export interface Line {
  from: Box;
  to: Box;
  via_proxy?: boolean;
  /** Open and recently closed. */
  connections: number;
  unanswered: number;
}

export interface Scene {
  boxes: Box[];
  lines: Line[];
  width: number;
  height: number;
}

/** The distance between two cells, and what is around them. */
export const CELL = 16;
export const HEAD = 24;
export const EDGE = 8;
const GAP = 28;
/** Between layers there is room for lines. */
const LAYER_GAP = 90;
/** With more connected jobs, layers would say nothing. */
const LAYERED_MAX = 300;
/** Addresses outside of the cluster that have a box. */
const OUTSIDE_MAX = 40;

const COLUMNS_MIN = 7;
/** The width that a box has for each letter of its title. */
const LETTER = 8;
/** Stands for callers of the proxy that are no job. */
export const PROXY = '(proxy)';

function box(key: string, title: string, dots: Dot[], inside = true): Box {
  // With room to grow: what is beside it only moves when there are half as many more.
  const steps = Math.ceil(2 * Math.log2(Math.max(1, dots.length / COLUMNS_MIN)));
  const room = Math.ceil(COLUMNS_MIN * 2 ** (steps / 2));
  const columns = Math.max(COLUMNS_MIN, Math.ceil(Math.sqrt(room * 1.8)));
  const rows = Math.ceil(room / columns);
  const [width, height] = [
    Math.max(columns * CELL, title.length * LETTER) + 2 * EDGE,
    rows * CELL + HEAD + EDGE,
  ];
  return { key, title, inside, x: 0, y: 0, width, height, columns, dots };
}

/** Puts boxes into rows, in their order. */
function shelves(boxes: Box[], top: number, ratio: number): [number, number] {
  const area = boxes.reduce((sum, box) => sum + (box.width + GAP) * (box.height + GAP), 0);
  const most = Math.max(Math.sqrt(area * ratio), ...boxes.map((box) => box.width));
  let [x, y, high, wide] = [0, top, 0, 0];
  for (const box of boxes) {
    if (x > 0 && x + box.width > most) [x, y, high] = [0, y + high + GAP, 0];
    [box.x, box.y] = [x, y];
    x += box.width + GAP;
    high = Math.max(high, box.height);
    wide = Math.max(wide, x - GAP);
  }
  return [wide, y + high];
}

/** Callers are on the left of what they call. */
function layers(boxes: Box[], lines: Line[]): [number, number] {
  const depth = new Map(boxes.map((box) => [box, 0]));
  // Enough rounds for the longest way without a circle; a circle stops growing.
  for (let round = 0; round < Math.min(boxes.length, 12); round += 1) {
    let changed = false;
    for (const { from, to } of lines) {
      const next = (depth.get(from) ?? 0) + 1;
      if (next > (depth.get(to) ?? 0) && next <= 12) {
        depth.set(to, next);
        changed = true;
      }
    }
    if (!changed) break;
  }
  let [x, height] = [0, 0];
  for (const layer of [...new Set(depth.values())].sort((a, b) => a - b)) {
    const column = boxes.filter((box) => depth.get(box) === layer);
    let y = 0;
    for (const box of column) {
      [box.x, box.y] = [x, y];
      y += box.height + GAP;
    }
    height = Math.max(height, y);
    x += Math.max(...column.map((box) => box.width)) + LAYER_GAP;
  }
  return [x - LAYER_GAP, height];
}

/** Groups of replicas by job and number. During an update, those that are replaced come last: the others stay at
 * their places. */
function grouped(dots: Dot[], by: (dot: Dot) => string): Map<string, Dot[]> {
  const groups = new Map<string, Dot[]>();
  for (const dot of dots) {
    const key = by(dot);
    const group = groups.get(key);
    if (group) group.push(dot);
    else groups.set(key, [dot]);
  }
  for (const [key, group] of groups) groups.set(key, inOrder(group));
  return groups;
}

function inOrder(group: Dot[]): Dot[] {
  const same = (a: Dot, b: Dot) => a.job === b.job && a.project === b.project;
  const before = (a: Dot, b: Dot) =>
    a.project < b.project || (a.project === b.project && a.job < b.job);
  const sorted = [...group].sort((a, b) => {
    if (same(a, b)) return a.index - b.index || b.version - a.version;
    return before(a, b) ? -1 : 1;
  });
  const [newest, replaced]: [Dot[], Dot[]] = [[], []];
  for (const dot of sorted) {
    const last = newest.at(-1);
    const older = last && same(last, dot) && last.index === dot.index;
    (older ? replaced : newest).push(dot);
  }
  return [...newest, ...replaced];
}

const names = new Intl.Collator('en', { numeric: true });
const byName = (a: Box, b: Box) => names.compare(a.title, b.title);

/** The nodes, with what is on them. */
export function byNode(nodes: string[], dots: Dot[], ratio: number): Scene {
  const groups = grouped(dots, (dot) => dot.node);
  const names = new Set([...nodes, ...groups.keys()]);
  const boxes = [...names].map((name) => box(name, name, groups.get(name) ?? [])).sort(byName);
  const [width, height] = shelves(boxes, 0, ratio);
  return { boxes, lines: [], width, height };
}

/** The jobs, with who talks to whom. */
export function byJob(dots: Dot[], connections: Connection[], ratio: number): Scene {
  const known = new Map<string, Box>();
  for (const [key, group] of grouped(dots, (dot) => `${dot.project}/${dot.job}`)) {
    known.set(key, box(key, key.replace(/^default\//, ''), group));
  }
  const lines: Line[] = [];
  let outside = 0;
  if (connections.some(({ job }) => job === PROXY))
    known.set(PROXY, box(PROXY, 'proxy', [], false));
  for (const { project, job, to, open, recent = 0, unanswered, via_proxy } of connections) {
    const from = known.get(job === PROXY ? PROXY : `${project}/${job}`);
    let target = known.get(to);
    if (!target && from && outside < OUTSIDE_MAX) {
      outside += 1;
      target = box(to, to, [], false);
      known.set(to, target);
    }
    if (from && target && from !== target)
      lines.push({ from, to: target, connections: open + recent, unanswered, via_proxy });
  }
  const boxes = [...known.values()].sort(byName);
  const talking = new Set(lines.flatMap(({ from, to }) => [from, to]));
  const layered = talking.size > 0 && talking.size <= LAYERED_MAX;
  const first = layered ? boxes.filter((box) => talking.has(box)) : [];
  const [wide, high] = layered ? layers(first, lines) : [0, 0];
  const rest = boxes.filter((box) => !first.includes(box));
  const [width, height] = shelves(rest, high && high + GAP, ratio);
  return { boxes, lines, width: Math.max(width, wide), height };
}

/** What is at a place: a box, and in it maybe a replica. */
export function at(scene: Scene, x: number, y: number): { box: Box; dot?: Dot } | undefined {
  const box = scene.boxes.find(
    (box) => x >= box.x && x < box.x + box.width && y >= box.y && y < box.y + box.height,
  );
  if (!box) return undefined;
  const [column, row] = [x - box.x - EDGE, y - box.y - HEAD].map((far) => Math.floor(far / CELL));
  const inside = column !== undefined && row !== undefined && column >= 0 && row >= 0;
  const dot = inside && column < box.columns ? box.dots[row * box.columns + column] : undefined;
  return { box, dot };
}
