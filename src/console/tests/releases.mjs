// The project `shop` has no quota. Its release 2 has changed `web` and `migrate`, and added `worker`.
// `web` is exposed as shop.example, and URL is where the proxy serves it.
import assert from 'node:assert/strict';
import { accessible, button, write } from './scenarios.mjs';

const row = (page, table, name) =>
  page.getByRole('table', { name: table }).getByRole('row', { name });

export async function releases(page, settings) {
  await page.setViewportSize({ width: 1366, height: 768 });
  await page.goto('/ui/projects/shop');
  const link = page.getByRole('link', { name: settings.URL });
  await row(page, 'Services', /^web running 1 of 1 http/).waitFor();
  assert.equal(await link.getAttribute('href'), settings.URL);
  await row(page, 'Releases', /^2 live succeeded migrate, web, worker/).waitFor();
  const titles = await page.getByRole('main').getByRole('heading', { level: 2 }).allInnerTexts();
  assert.deepEqual(titles.slice(0, 2), ['Services', 'Releases']);
  assert.ok(!titles.includes('Quota'), `${titles}`);
  const { x, y, width, height } = await button(page, 'Undo release 1').boundingBox();
  assert.ok(x + width <= 1366 && y + height <= 768, `Undo is at ${x}, ${y}`);
  await accessible(page);

  await undo(page);
  await page.getByRole('link', { name: 'web', exact: true }).click();
  await page.getByRole('definition').filter({ has: link }).waitFor();
  await page.goto('/ui/events');
  await page.getByRole('link', { name: 'release shop/3' }).first().click();
  await row(page, 'Releases', /^3 live undoes 2/).waitFor();
  await submission(page);
  await viewer(page);
}

async function undo(page) {
  await button(page, 'Undo release 2').click();
  const dialog = page.getByRole('dialog');
  await dialog.getByText('Data and secrets stay as they are').waitFor();
  await dialog.getByText('migrate returns to version 1, without a run').waitFor();
  await dialog.getByText('worker stops when the others are up').waitFor();
  await accessible(page);
  // Other exceptions need another dry run, which can be refused.
  const except = dialog.getByRole('textbox');
  await except.fill('nothing');
  await dialog.getByText('orch release undo 2 --project shop --except nothing').waitFor();
  await button(dialog, 'Dry run').click();
  await dialog.getByRole('alert').getByText('nothing').waitFor();
  await except.fill('');
  await button(dialog, 'Undo').click();
  await row(page, 'Releases', /^3 live undoes 2 succeeded/).waitFor();
  await row(page, 'Releases', /^2 undone by 3/).waitFor();
  await row(page, 'Services', /^worker/).waitFor({ state: 'detached' });
}

async function submission(page) {
  await page.goto('/ui/run?project=lab');
  await write(page, ['a', 'b'].map((job) => `job: ${job}\ncommand: ['true']\n`).join('---\n'));
  await button(page, 'Plan').click();
  await button(page, 'Run 2 jobs').click();
  await page.getByText('release lab/1 started; submitted lab/a version 1, lab/b').waitFor();
  await row(page, 'Releases', /^1 (live )?\w+ a, b/).waitFor();
}

/** The cluster has no tokens, so the reply of `whoami` is cut to what a viewer may do. */
async function viewer(page) {
  const who = await page.evaluate(async () => (await fetch('/v1/whoami')).json());
  const permissions = who.permissions.filter((one) => one.startsWith('read:'));
  await page.route('**/v1/whoami', (route) => route.fulfill({ json: { ...who, permissions } }));
  await page.goto('/ui/projects/shop');
  await row(page, 'Releases', /^3 live undoes 2/).waitFor();
  assert.equal(await page.getByRole('button', { name: /^Undo/ }).count(), 0);
}
