// Being on call. `billing` has crashed three times and runs again, `front` has logged an error and is
// deleted, and `chatty` has printed 30,000 lines.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';

const TRACE = 'at Pool.take(Pool.java:42)';
const button = (page, name) => page.getByRole('button', { name, exact: true });
const picker = (page) => page.getByRole('button', { name: /^Time range:/ });
const line = (page, text) => page.getByRole('log').getByText(text, { exact: true }).last();
const menu = (page, name) =>
  page.getByRole('navigation', { name: 'Pages' }).getByRole('link', { name, exact: true }).click();
const rangeOf = (url) =>
  ['from', 'to'].map((name) => Date.parse(new URL(url).searchParams.get(name)));

/** Two clicks, although the browser's clock is two hours past the crashes. */
async function fromTheOverviewToTheTrace(page) {
  await page.clock.setFixedTime(Date.now() + 7_200_000);
  await page.goto('/');
  const failed = page.getByRole('region', { name: 'Failed in the last 24 hours' });
  await failed.getByText(/exit code 1/).waitFor();
  await page.getByRole('heading', { name: '1 alert is firing' }).waitFor();
  await failed.getByRole('link', { name: 'billing', exact: true }).click();
  const incidents = page.getByRole('region', { name: 'Incidents' });
  await incidents.getByText(TRACE).waitFor();
  assert.equal(await button(page, 'Roll back').count(), 0);
  await incidents.getByRole('link', { name: /^Logs/ }).click();
  await line(page, TRACE).waitFor();
  await line(page, /billing\.0 exited: .*exit code 1/).waitFor();
}

async function aLinkShowsTheSameMoment(page) {
  await picker(page).click();
  await button(page, 'Last hour').click();
  await line(page, TRACE).waitFor({ state: 'detached' });
  await picker(page).click();
  await page.getByLabel('From').fill('soon');
  await button(page, 'Apply').click();
  await page.getByText('"soon" is not a valid time').waitFor();
  await page.getByLabel('From').fill('3h');
  await button(page, 'Apply').click();
  await page.evaluate(() =>
    Object.defineProperty(navigator, 'clipboard', {
      value: { writeText: (text) => (globalThis.copied = text) },
    }),
  );
  await button(page, 'Copy link').click();
  const link = await page.evaluate(() => globalThis.copied);
  await page.clock.setFixedTime(Date.now() + 86_400_000);
  await page.goto(link);
  await line(page, TRACE).waitFor();
}

async function draggingSetsTheRange(page) {
  const [from, to] = rangeOf(page.url());
  await page.getByRole('link', { name: 'Usage' }).click();
  const chart = page.getByRole('figure', { name: 'Memory' });
  await chart.getByText(/\d failures?/).waitFor();
  await chart.getByText('1 deployment').waitFor();
  // The alert moves the charts down when it appears.
  await page.getByRole('list', { name: 'Alerts' }).waitFor();
  await chart.locator('.u-over').hover();
  const { x, y, width, height } = await chart.locator('.u-over').boundingBox();
  await page.mouse.move(x + width / 4, y + height / 2);
  await page.mouse.down();
  await page.mouse.move(x + width / 2, y + height / 2, { steps: 3 });
  await page.mouse.up();
  await page.waitForURL((url) => rangeOf(url)[0] > from);
  const dragged = rangeOf(page.url());
  assert.deepEqual(
    dragged.map((at) => Math.round(((at - from) / (to - from)) * 20)),
    [5, 10],
  );
  const [request] = await Promise.all([page.waitForRequest(/\/v1\/map\?/), menu(page, 'Map')]);
  assert.equal(Date.parse(new URL(request.url()).searchParams.get('at')), dragged[1]);
}

async function eventsAreSearched(page) {
  await menu(page, 'Events');
  const rows = page.getByRole('list', { name: 'Events' }).getByRole('listitem');
  const row = (hasText) => rows.filter({ hasText }).first();
  await row('chatty').waitFor();
  await page.getByRole('searchbox', { name: 'Find events' }).fill('Billing.0');
  await row('chatty').waitFor({ state: 'detached' });
  await row('placed').waitFor();
  await page.getByLabel('Only failures').check();
  await row(/billing\.0\s+on n1.*exited.*exit code 1/s).waitFor();
  assert.equal(await row('placed').count(), 0);
}

async function logsAreSearchedAcrossJobs(page) {
  await menu(page, 'Logs');
  await page.getByRole('searchbox', { name: 'Find in logs' }).fill('R-4f2a');
  await page.getByText('4 matching lines').waitFor();
  assert.deepEqual(await page.locator('mark').allInnerTexts(), Array(4).fill('r-4f2a'));
  assert.equal(await line(page, TRACE).count(), 0);
  await page.locator('.line', { hasText: 'billing.0' }).first().getByRole('link').click();
  await line(page, TRACE).waitFor();
  await page.locator('.focus').getByText('SQLException').waitFor();

  await page.goto('/ui/jobs/default/front/logs?where=level=error');
  await page.locator('.line.error').getByText('payment failed').click();
  await page.getByRole('definition').getByText('r-4f2a').waitFor();
}

async function omittedLinesAreLoaded(page) {
  await page.goto('/ui/jobs/default/chatty/logs');
  await line(page, 'line 30000').waitFor();
  await page.getByText('Earlier lines are not shown').waitFor();
  await page.getByRole('log').hover();
  await page.mouse.wheel(0, -100_000);
  await line(page, 'line 29100').waitFor();
  const texts = await page.locator('.line p').allTextContents();
  assert.deepEqual(
    texts,
    texts.map((_, at) => `line ${30_001 - texts.length + at}`),
  );
  await button(page, 'Oldest').click();
  await line(page, 'line 1').waitFor();
  await page.getByText('Later lines are not shown').waitFor();
  const [download] = await Promise.all([
    page.waitForEvent('download'),
    button(page, 'Download').click(),
  ]);
  assert.equal(readFileSync(await download.path(), 'utf8').match(/ line \d+\n/g).length, 30_000);
}

async function aQueryIsCompleted(page) {
  await menu(page, 'Metrics');
  await page.getByRole('textbox', { name: 'PromQL query' }).fill('vect');
  await page.getByRole('option', { name: 'vector(' }).click();
  await page.keyboard.type('42\n');
  await page.getByRole('alert').getByText(/\w/).waitFor();
  await page.keyboard.type(')\n');
  await page.getByRole('row', { name: '{} 42 42' }).waitFor();
}

/** As after a host was reinstalled. */
async function lostOutputIsNoError(page) {
  const lines = [{ error: 'a48 is gone' }, { note: 'a49 is gone' }];
  const body = lines.map((one) => `${JSON.stringify({ ...one, gone: true })}\n`).join('');
  await page.route('**/v1/logs?*', (route) => route.fulfill({ body }));
  await menu(page, 'Logs');
  await page.getByText('Some earlier output no longer exists').click();
  await page.getByText('a49 is gone').waitFor();
  assert.equal(await page.locator('.callout').count(), 0);
}

export async function incident(page) {
  await fromTheOverviewToTheTrace(page);
  await aLinkShowsTheSameMoment(page);
  await draggingSetsTheRange(page);
  await eventsAreSearched(page);
  await logsAreSearchedAcrossJobs(page);
  await omittedLinesAreLoaded(page);
  await aQueryIsCompleted(page);
  await lostOutputIsNoError(page);
}
