import { expect, test } from 'vitest';
import { tone } from './draw';
import { CELL, type Dot, EDGE, HEAD, type Scene, at, byJob, byNode } from './scene';

function dots(job: string, count: number): Dot[] {
  return Array.from({ length: count }, (_, index) => ({
    id: `${job}${index}`,
    project: 'default',
    job,
    index,
    node: `n${index % 3}`,
    state: 'running',
    version: 1,
  }));
}

function overlaps({ boxes }: Scene): boolean {
  return boxes.some((a, number) =>
    boxes
      .slice(number + 1)
      .some(
        (b) =>
          a.x < b.x + b.width &&
          b.x < a.x + a.width &&
          a.y < b.y + b.height &&
          b.y < a.y + a.height,
      ),
  );
}

test('callers are on the left of what they call, and nothing covers another', () => {
  const all = [...dots('web', 40), ...dots('api', 5), ...dots('db', 1), ...dots('batch', 9)];
  const line = (job: string, to: string) => ({
    project: 'default',
    job,
    to,
    open: 3,
    unanswered: 0,
  });
  const connections = [
    line('web', 'default/api'),
    line('api', 'default/db'),
    line('db', 'default/web'),
    line('api', '192.0.2.1:443'),
  ];
  const scene = byJob(all, connections, 1.6);
  const x = (title: string) => scene.boxes.find((box) => box.title === title)?.x ?? -1;
  expect(scene.lines).toHaveLength(4);
  expect(scene.boxes.map((box) => box.title)).toContain('192.0.2.1:443');
  expect(x('api')).toBeLessThan(x('192.0.2.1:443'));
  expect(overlaps(scene)).toBe(false);
});

test('ten thousand replicas have a place each, and are found there', () => {
  const all = Array.from({ length: 100 }, (_, job) => dots(`job${job}`, 100)).flat();
  const scene = byNode(['n0', 'n1', 'n2', 'empty'], all, 1.6);
  expect(scene.boxes.map((box) => box.title)).toEqual(['empty', 'n0', 'n1', 'n2']);
  expect(overlaps(scene)).toBe(false);
  const box = scene.boxes[1];
  if (!box) throw new Error('no box');
  const found = at(scene, box.x + EDGE + CELL * 1.5, box.y + HEAD + CELL * 2.5);
  expect(found?.dot).toBe(box.dots[2 * box.columns + 1]);
  expect(at(scene, box.x + 1, box.y + 1)).toEqual({ box, dot: undefined });
  expect(at(scene, -5, 0)).toBeUndefined();
});

test('short connections and calls through the proxy have lines, and long names fit', () => {
  const closed = { open: 0, recent: 60, unanswered: 0 };
  const name = 'thumbnailer-of-the-shop';
  const { lines } = byJob(
    [...dots('web', 1), ...dots(name, 1)],
    [
      { project: 'default', job: 'web', to: '(proxy)', ...closed },
      { project: '', job: '(proxy)', to: `default/${name}`, ...closed },
    ],
    1.6,
  );
  expect(lines.map(({ from, to, connections }) => [from.title, to.title, connections])).toEqual([
    ['web', 'proxy', 60],
    ['proxy', name, 60],
  ]);
  expect(lines[1]?.to.width).toBeGreaterThan(180);
});

test('a replica that runs between crashes is not green', () => {
  expect(dots('web', 2).map((dot) => tone({ ...dot, unstable: dot.index > 0 }))).toEqual([
    'good',
    'warn',
  ]);
});

test('places stay while a job grows a little or is updated', () => {
  const places = (all: Dot[]) =>
    byJob(all, [], 1.6).boxes.map(({ title, x, y, dots }) => [title, x, y, dots[3]?.index]);
  const [api, web] = [dots('api', 20), dots('web', 20)];
  const before = places([...api, ...web]);
  const next = dots('api', 22).map((dot) => ({ ...dot, id: `new${dot.index}`, version: 2 }));
  expect(places([...api.slice(0, 5), ...next, ...web])).toEqual(before);
});
