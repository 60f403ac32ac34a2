import { expect, test } from 'vitest';
import { html } from './markdown';

const files = import.meta.glob<string>(['../**/*.svelte', '../../../manual/*.md'], {
  query: '?raw',
  import: 'default',
  eager: true,
});

test('a heading has the anchor that links in the manual use', () => {
  expect(html("## A job's `--wait`")).toContain('id="a-jobs---wait"');
});

test('links into the manual lead to a page and a heading', () => {
  const sources = Object.entries(files).filter(([name]) => name.endsWith('.svelte'));
  const links = sources.flatMap(([, text]) => [
    ...text.matchAll(/(?:manual="|\/ui\/manual\/)([\w-]+)#?([\w-]*)/g),
  ]);
  expect(links.length).toBeGreaterThan(10);
  for (const [link, page, anchor] of links) {
    const text = html(files[`../../../manual/${page}.md`] ?? '');
    expect(text.includes(anchor ? `id="${anchor}"` : '<h1'), link).toBe(true);
  }
});
