// What people do with the console. Each scenario begins with an open browser, and ends well or throws.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';

const axe = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');

/** Whether everybody can use the page as it is now. */
export async function accessible(page) {
  await page.evaluate(`globalThis.axe || (() => { ${axe} })()`);
  // Describing each element that passes, and sending that here, would take longer than the check.
  const violations = await page.evaluate(async () => {
    const runOnly = ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa'];
    const results = await globalThis.axe.run({ runOnly, resultTypes: ['violations'] });
    return results.violations;
  });
  const told = violations.flatMap(({ id, help, nodes }) =>
    nodes.slice(0, 3).map(({ html, any }) => `${id}: ${help}\n  ${html}\n  ${any[0]?.message}`),
  );
  assert.deepEqual(told, [], page.url());
}

export const heading = (page, name) => page.getByRole('heading', { level: 1, name });
const heading2 = (page, name) => page.getByRole('heading', { level: 2, name });
export const button = (page, name) => page.getByRole('button', { name, exact: true });

/** Presses a button, and agrees to what its dialog says. */
async function agree(page, name, ...texts) {
  await button(page, name).click();
  const dialog = page.getByRole('dialog');
  for (const text of texts) await dialog.getByText(text).waitFor();
  await dialog.getByRole('button', { name, exact: true }).click();
  await dialog.waitFor({ state: 'detached' });
}

/** Follows a link of the menu. */
export async function open(page, name) {
  const menu = page.getByRole('navigation', { name: 'Pages' });
  // No cluster of these tests uses all features.
  await menu.getByText('More').waitFor();
  const link = menu.getByText(name, { exact: true });
  if (!(await link.isVisible())) await menu.getByText('More').click();
  await link.click();
  await heading(page, name).waitFor();
}

/** Presses a button, fills in its dialog, and confirms it. */
export async function submit(page, name, fields, command, confirm) {
  await button(page, name).click();
  const dialog = page.getByRole('dialog');
  for (const [name, value] of Object.entries(fields)) {
    const field = (role) => dialog.getByRole(role, { name, exact: true });
    await field('textbox').or(field('spinbutton')).fill(value);
  }
  await dialog.getByText(command, { exact: true }).waitFor();
  await button(dialog, confirm).click();
}

export async function write(page, text) {
  const editor = page.getByRole('textbox', { name: 'Job file' });
  await editor.click();
  await page.keyboard.press('Control+a');
  await page.keyboard.insertText(text);
}

/** From an empty cluster to a job that runs, is looked into, and is started again. */
async function first_job(page) {
  await page.goto('/');
  await heading(page, 'Nothing runs here yet').waitFor();
  await accessible(page);
  await page.getByRole('link', { name: 'Run a job' }).click();
  // What the page begins with is a job that runs where there is an engine.
  await button(page, 'Plan').click();
  await heading2(page, 'web: create').waitFor();
  const script = 'echo version one; while true; do echo at work; sleep 0.5; done';
  const file = `job: web\nreplicas: 2\nstop_grace: 1s\ncommand: [sh, -c, '${script}']\n`;
  await write(page, file.replace('replicas', 'replicsa'));
  await button(page, 'Plan').click();
  await page.getByText('did you mean "replicas"?').first().waitFor();
  await page.locator('.cm-lintRange-error').first().waitFor();
  const variables = page.getByRole('textbox', { name: 'Variables of a Compose file' });
  await write(page, "{ name: shop, services: { db: { image: 'db:${TAG:?}' } } }");
  await variables.fill('TAG=1');
  await button(page, 'Plan').click();
  await heading2(page, 'shop/db: create').waitFor();
  await variables.fill('');
  await write(page, file);
  await button(page, 'Plan').click();
  await page.getByText('Starts 2 replicas: 2 on n1').waitFor();
  await accessible(page);
  await button(page, 'Run 1 job').click();
  await page.getByText('web is running: 2 of 2 replicas ready').waitFor();
  await accessible(page);

  await page.getByRole('main').getByRole('link', { name: 'Logs', exact: true }).click();
  const log = page.getByRole('log');
  await log.getByText('version one').nth(1).waitFor();
  await agree(page, 'Restart', 'orch restart web', 'Named volumes keep their data');
  // The replacements print it again, in the stream that is open.
  await log.getByText('version one').nth(3).waitFor();
  await page.getByRole('searchbox', { name: 'Find in logs' }).fill('version');
  await log.getByText('at work').first().waitFor({ state: 'detached' });
  await accessible(page);

  await page.getByRole('link', { name: 'Replicas' }).click();
  await page.getByRole('link', { name: 'Terminal in web.0' }).first().click();
  await page.locator('.xterm').waitFor();
  await page.locator('.xterm-screen').click();
  await page.keyboard.type('echo $((6*7))x\n');
  await page.locator('.xterm-accessibility').getByText('42x').first().waitFor();
  await page.keyboard.type('exit 3\n');
  await page.getByText('exit code 3').waitFor();

  await page.keyboard.press('Control+k');
  await page.getByRole('combobox', { name: 'Go to a job, project, node or page' }).fill('node n1');
  await page.getByRole('option', { name: 'n1' }).waitFor();
  await page.keyboard.press('Enter');
  await heading(page, /^n1/).waitFor();
}

/** All pages, in both themes, in a wide window and a narrow one. */
async function every_page(page) {
  const wrong = [];
  const jobs = ['', '/logs', '/usage', '/versions', '/file', '/events'];
  const pages = ['/', '/ui/jobs', '/ui/map', '/ui/map?show=table', '/ui/nodes', '/ui/nodes/n1'];
  pages.push('/ui/events', '/ui/variables', '/ui/zookeeper', '/ui/manual', '/ui/manual/jobs');
  pages.push('/ui/projects', '/ui/sources', '/ui/projects/default?project=default');
  pages.push('/ui/logs', '/ui/metrics', '/ui/alerts', '/ui/advice', '/ui/projects?days=7');
  pages.push('/ui/servers', '/ui/networks', '/ui/proxies', '/ui/runs', '/ui/jobs/default/release');
  pages.push(
    ...['', '/logs', '/artifacts', '/ledger'].map((tab) => `/ui/runs/default/release.1${tab}`),
  );
  pages.push('/ui/topics', '/ui/images');
  pages.push('/ui/run', ...jobs.map((tab) => `/ui/jobs/default/web${tab}`));
  for (const path of pages) {
    await page.goto(path);
    await page.locator('main h1').first().waitFor();
    for (const [colorScheme, width] of [
      ['dark', 1280],
      ['light', 390],
    ]) {
      await page.emulateMedia({ colorScheme });
      await page.setViewportSize({ width, height: 800 });
      await accessible(page).catch((error) => wrong.push(error.message));
      const [inside, outside] = await page.evaluate(() => [
        document.documentElement.scrollWidth,
        innerWidth,
      ]);
      if (inside > outside)
        wrong.push(`${path} is ${inside} pixels wide in a window of ${outside}`);
    }
  }
  assert.deepEqual(wrong, []);
}

/** A workflow is started with an input, looked into, and approved. */
async function workflow(page) {
  await page.goto('/ui/jobs/default/release');
  await button(page, 'Start a run').click();
  const dialog = page.getByRole('dialog');
  await dialog.getByRole('textbox', { name: 'tag' }).fill('1.4');
  await dialog.getByText('orch runs start release -i tag=1.4').waitFor();
  await accessible(page);
  await button(dialog, 'Start').click();
  await heading(page, /^release\.1/).waitFor();

  // The page shows what waits for somebody; its tests have a cell for each system.
  const step = (name) => page.getByRole('region', { name: `Step ${name}` });
  await step('approve').getByText('waits for approval').waitFor();
  assert.doesNotMatch(await page.getByRole('main').innerText(), /\d UTC|\dZ/);
  await accessible(page);
  const steps = page.getByRole('list', { name: 'Steps' });
  await steps.getByRole('link', { name: /^test / }).click();
  await step('test').getByRole('button', { name: 'os=alpine' }).click();
  await step('test').getByRole('log').getByText('testing alpine').waitFor();

  await page.getByRole('link', { name: 'Runs', exact: true }).click();
  await page.getByRole('button', { name: 'Approve approve of release.1' }).click();
  await dialog.getByRole('textbox', { name: 'ticket' }).fill('OPS 7');
  await dialog.getByText("approve release.1 approve --answer 'ticket=OPS 7'").waitFor();
  await button(dialog, 'Approve').click();
  const row = page.getByRole('row', { name: /^release\.1 succeeded 4 of 4/ });
  await row.getByRole('link', { name: 'release.1' }).click();
  await steps.getByRole('link', { name: /^ship / }).click();
  await step('ship').getByRole('log').getByText('1.4 for OPS 7').waitFor();
  await page.getByRole('link', { name: 'Artifacts' }).click();
  const [download] = await Promise.all([
    page.waitForEvent('download'),
    button(page, 'File site.txt of build').click(),
  ]);
  assert.equal(download.suggestedFilename(), 'site.txt');
  assert.equal(readFileSync(await download.path(), 'utf8'), 'building\n');
  await page.getByRole('link', { name: 'Ledger' }).click();
  await page
    .getByRole('row', { name: /approve/ })
    .first()
    .waitFor();
}

/** The switcher keeps the view; a project's page says why a job waits; projects are compared. */
async function projects(page) {
  const link = (name) => page.getByRole('link', { name, exact: true });
  const menu = (name) =>
    page.getByRole('navigation', { name: 'Pages' }).getByText(name, { exact: true });
  const at = (address) => page.waitForURL((url) => url.pathname + url.search === address);
  /** With the keyboard alone. */
  const change = async (name) => {
    await page.getByRole('button', { name: /^Project:/ }).press('Enter');
    await page.getByRole('combobox', { name: 'Find a project' }).pressSequentially(name);
    await page.getByRole('option', { name, selected: true }).waitFor();
    await accessible(page);
    await page.keyboard.press('Enter');
    await page.getByRole('dialog').waitFor({ state: 'detached' });
  };

  await page.goto('/ui/jobs?sort=Job');
  await link('lab/web').waitFor();
  await change('shop');
  await at('/ui/jobs?sort=Job&project=shop');
  await link('lab/web').waitFor({ state: 'detached' });
  await link('shop/report').waitFor();
  await menu('Map').click();
  await page.reload();
  await page.getByRole('application', { name: 'Map of 2 replicas' }).waitFor();
  await change('lab');
  await page.getByRole('application', { name: 'Map of 1 replica' }).waitFor();

  // A job of the same name, on the same tab; without one, the list.
  await menu('Jobs').click();
  await link('lab/web').click();
  await link('Versions').click();
  await change('shop');
  await at('/ui/jobs/shop/web/versions?project=shop');
  await menu('shop').click();
  await page.getByText('The web shop').waitFor();
  await page.getByRole('row', { name: /^CPU \S+ 200m 100m 100m 250m/ }).waitFor();
  const waiting = page.getByRole('region', { name: 'Waiting' });
  await waiting.getByText(/quota/).waitFor();
  await accessible(page);
  await waiting.getByRole('link', { name: 'report' }).click();
  await change('lab');
  await at('/ui/jobs?project=lab');

  await menu('lab').click();
  await agree(page, 'Pause', 'orch project pause lab');
  await heading(page, 'lab paused').waitFor();
  await agree(page, 'Start', 'orch project start lab');
  await heading(page, 'lab active').waitFor();
  await change('shop');
  await heading(page, 'shop active').waitFor();

  await change('All projects');
  await at('/ui/projects');
  await page.getByRole('row', { name: /^lab active .* 1 0$/ }).waitFor();
  await button(page, 'Waiting').click();
  const first = page.getByRole('row').nth(1);
  await first
    .and(page.getByRole('row', { name: /^shop active .* 100m \/ 250m .* 2 1$/ }))
    .waitFor();
  // Figures end where their headings do.
  const right = async (text) => {
    const { x, width } = await text.boundingBox();
    return x + width;
  };
  const offset =
    (await right(button(page, 'CPU'))) - (await right(first.getByText('200m', { exact: true })));
  assert.ok(Math.abs(offset) < 12, `${offset} pixels`);
  await accessible(page);
}

/** The map follows the mouse, and knows what is under it wherever it was moved. */
async function map(page) {
  await page.clock.install();
  await page.goto('/ui/map');
  const picture = page.getByRole('application', { name: 'Map of 2 replicas' });
  await picture.waitFor();
  const { x, y, width, height } = await picture.boundingBox();
  const [middle, line] = [x + width / 2, y + height / 2];
  const press = async (x) => {
    await page.mouse.click(x, line);
    return page.getByRole('complementary').last().getByRole('link', { name: 'Job' }).count();
  };
  assert.equal(await press(middle), 1);
  await page.mouse.move(middle, line);
  await page.mouse.down();
  await page.mouse.move(middle + 200, line, { steps: 4 });
  await page.locator('.map.moving').waitFor();
  // Held for a while, then let go: the picture rests, and is drawn with all its lines again.
  await page.clock.runFor(1000);
  await page.mouse.up();
  await page.locator('.map:not(.moving)').waitFor();
  assert.equal(await press(middle), 0);
  assert.equal(await press(middle + 200), 1);
  await nightly(page);
}

/** A scheduled job's failed run is on the map until a later one, and its volume is needed. */
async function nightly(page) {
  for (const [code, replicas] of [
    ['1', 3],
    ['0', 2],
  ]) {
    await page.goto('/ui/jobs/default/nightly');
    await page.getByRole('definition').getByText('dumps:dumps').waitFor();
    await submit(page, 'Start a run', { code }, /^orch runs start nightly/, 'Start');
    await heading(page, /^nightly\.\d.* (failed|succeeded)/).waitFor();
    await open(page, 'Map');
    await page.getByRole('application', { name: `Map of ${replicas} replicas` }).waitFor();
  }
  await open(page, 'Volumes');
  await page.getByRole('row', { name: /^dumps .* used by runs nightly/ }).waitFor();
  assert.equal(await button(page, 'Remove dumps on n1').count(), 0);
}

/** A canary that waits is promoted; an update that failed says why. */
async function updates(page) {
  await page.goto('/');
  await page.getByText('waits for you').waitFor();
  await page.getByRole('link', { name: /^web runs version 1 and is testing version 2/ }).click();
  await agree(page, 'Promote', 'orch deploy promote web');
  await page.getByText('web is running: 2 of 2 replicas ready').waitFor();

  await page.goto('/ui/jobs/default/api');
  await page.getByText(/^api was reverted to version 1: .*; version 2 failed/).waitFor();
  await page.getByText('no database here').first().waitFor();
  await page.getByRole('link', { name: 'Versions' }).click();
  await page.getByRole('link', { name: 'Version 2' }).click();
  await page.locator('.cm-changedLine').first().waitFor();
  assert.equal(await page.getByRole('combobox', { name: 'Compare version' }).inputValue(), '1');
  await accessible(page);
}

/** A node is drained, and its work moves to the other one. */
async function drain(page) {
  await page.goto('/ui/nodes');
  await page.getByRole('link', { name: 'n1' }).click();
  await page.getByRole('cell', { name: 'web.0' }).or(page.getByText('web.1')).first().waitFor();
  await agree(page, 'Drain', 'orch node drain n1', 'with their volumes');
  await page.getByText('Everything has moved').waitFor();
  await accessible(page);
  await button(page, 'Use again').waitFor();
}

/** A proxy, a route with its rules and ready replicas, and certificates. */
async function proxies(page) {
  // A cluster without tokens has no certificates.
  const items = [
    {
      hosts: ['web.example'],
      origin: 'given',
      issuer: 'Test CA',
      valid_until: '2099-01-01T00:00:00Z',
    },
    { hosts: ['new.example'], origin: 'acme', problem: 'rate limited' },
  ];
  await page.route('**/v1/certificates', (route) => route.fulfill({ json: { items } }));
  await page.goto('/ui/proxies?project=lab');
  await page.getByText('No job exposes a port').waitFor();
  await page.goto('/ui/proxies?project=default');
  await page.getByRole('row', { name: /^p1 / }).waitFor();
  await page
    .getByRole('row', { name: /^web:http http:\/\/web\.example(:\d+)?\/ 2 http access_log/ })
    .waitFor();
  await page.getByRole('row', { name: /^web\.example given Test CA in \d+d/ }).waitFor();
  await page.getByText('new.example: rate limited').waitFor();
  await accessible(page);
  await page.getByRole('link', { name: 'web:http' }).click();
  await page
    .getByRole('definition')
    .filter({ hasText: /web\.example.*web\.default\.orch/s })
    .waitFor();
  await page.getByText('web is running: 2 of 2 replicas ready').waitFor();
}

/** A node that can't take part, and a network with a member and a warning. */
async function networks(page) {
  await page.goto('/ui/networks');
  await page.getByText('No cluster networks').waitFor();
  await page.getByRole('row', { name: /^n1 .*Docker/ }).waitFor();
  // A node without Docker has no members.
  const member = { job: 'web', replica: 0, allocation: 'a1', node: 'n1', address: '10.192.0.2' };
  const members = [{ ...member, aliases: ['www'], ready: true }];
  const warnings = ['node n1 has no tunnel yet'];
  const items = [{ project: 'default', name: 'shop', members, allow: [], warnings }];
  await page.route('**/v1/networks*', (route) => route.fulfill({ json: { items } }));
  await page.reload();
  await page.getByRole('row', { name: /^web\.0 10\.192\.0\.2 n1 .*ready www/ }).waitFor();
  await page.getByText(warnings[0]).waitFor();
  await accessible(page);
}

/** A topic, a pool and a policy. */
async function topics(page) {
  await page.goto('/ui/topics');
  await page.getByRole('heading', { name: 'default/orders' }).waitFor();
  await page.getByRole('row', { name: /^default\/invoices 1 / }).waitFor();
  await accessible(page);
  await open(page, 'Pools');
  await page.getByRole('region', { name: 'Pool workers' }).getByText('max 3').waitFor();
  await open(page, 'Policies');
  await heading2(page, 'baseline for all projects').waitFor();
  await page.getByRole('definition').getByText('name your team').waitFor();
  await accessible(page);
}

/** Transactions are verified while somebody looks. */
async function migration(page) {
  await page.goto('/');
  await page.getByRole('link', { name: '1 migration from ZooKeeper under way' }).click();
  const region = page.getByRole('region', { name: 'Migration move' });
  await region.getByText(/ following$/).waitFor();
  const figure = async () => {
    const text = await region.getByText(/verified by digest/).innerText();
    return Number(text.replace(/\D/g, ''));
  };
  const first = await figure();
  const more = (than) =>
    page.waitForFunction((than) => {
      const all = [...document.querySelectorAll('section p')].map((p) => p.textContent ?? '');
      const text = all.find((text) => text.includes('verified by digest')) ?? '';
      return Number(text.replace(/\D/g, '')) > than;
    }, than);
  await more(first);
  await more(await figure());
  await accessible(page);
}

/** A cluster with tokens, opened by name. */
async function login(page, settings) {
  await page.goto('/ui/jobs');
  const field = page.getByRole('textbox', { name: 'API token' });
  await field.fill('orch_wrong');
  await button(page, 'Log in').click();
  await page.getByRole('alert').waitFor();
  await accessible(page);
  await field.fill(settings.ORCH_CONSOLE_TOKEN);
  await button(page, 'Log in').click();
  await heading(page, 'Jobs').waitFor();
  // A viewer has no button that would be refused.
  assert.equal(await page.getByRole('link', { name: 'Run a job' }).count(), 0);
  assert.equal(await page.getByRole('link', { name: /Audit|Secrets|Tokens/ }).count(), 0);
  await open(page, 'Servers');
  await page.getByText('Saving one needs read:snapshot').waitFor();
  assert.equal(await button(page, 'Add a server').count(), 0);
  await page.goto('/');
  await heading(page, 'Nothing runs here yet').waitFor();
  const [cookie] = await page.context().cookies();
  assert.ok(cookie.httpOnly && cookie.secure && cookie.sameSite === 'Strict', cookie.name);
  assert.ok(!cookie.value.includes(settings.ORCH_CONSOLE_TOKEN));
  // The cookie alone, as another program on this host would get it, is nothing.
  const half = await page.evaluate(() => localStorage.getItem('orch-session'));
  const status = (headers) =>
    page.evaluate(async (headers) => (await fetch('/v1/jobs', { headers })).status, headers);
  assert.deepEqual([await status({ 'orch-session': half }), await status({})], [200, 401]);
  await button(page, 'Log out').click();
  await field.waitFor();
  assert.equal((await page.context().cookies()).length, 0);
}

/** A person without a role is refused; one with a role comes back to the page that they wanted. */
async function issuer(page) {
  const as = async (name) => {
    await page.context().clearCookies();
    await page.goto('/ui/jobs');
    await button(page, 'Log in with sso').click();
    await page.getByLabel('Name', { exact: true }).fill(name);
    await page.keyboard.press('Enter');
  };
  await as('bob');
  await page.getByRole('alert').getByText('user:sso/bob has no role').waitFor();
  await page.getByRole('alert').getByText('claim groups has "guests"').waitFor();
  await accessible(page);
  await as('ann');
  await heading(page, 'Jobs').waitFor();
  await page.getByText('user:sso/ann').first().waitFor();
  assert.ok(!page.url().includes('code='), page.url());
  await button(page, 'Log out').click();
  await button(page, 'Log in with sso').waitFor();
}

/** An administrator of a cluster with tokens and one server. */
async function administration(page, settings) {
  await page.emulateMedia({ colorScheme: 'dark' });
  await page.goto('/ui/secrets?from=2026-01-01T02:40:00Z&to=2026-01-01T02:50:00Z');
  await page.getByRole('textbox', { name: 'API token' }).fill(settings.ORCH_CONSOLE_TOKEN);
  await button(page, 'Log in').click();
  for (const part of [secrets, access, servers, volumes, images, audit, menu]) await part(page);
  // The menu has kept the time range.
  assert.match(page.url(), /from=2026.*to=2026/);
  await versions(page, settings.ORCH_CONSOLE_TOKEN);
  await manual(page);
}

/** Only what is known to be unused is under More, and all entries fit a small screen. */
async function menu(page) {
  await page.setViewportSize({ width: 1366, height: 768 });
  const nav = page.getByRole('navigation', { name: 'Pages' });
  await nav.locator('details').getByText('Pools').waitFor();
  await open(page, 'Pools');
  await nav.getByRole('group', { name: 'Cluster' }).getByText('Pools').waitFor();
  await page.route('**/v1/features', (route) => route.fulfill({ status: 503, json: {} }));
  await page.reload();
  await page.getByText('No pools').waitFor();
  await nav.getByRole('group', { name: 'Data' }).getByText('Topics').waitFor();
  assert.ok(await nav.evaluate((all) => all.scrollHeight <= all.clientHeight));
}

async function manual(page) {
  await page.goto('/ui/manual/volume-moves');
  await heading(page, /volumes/i).waitFor();
  const current = page.locator('[aria-current=page]');
  assert.equal((await current.innerText()).trim(), 'Manual');
  await current.click();
  await page.getByRole('region', { name: 'Reference' }).locator('[href$="/limits"]').waitFor();
}

async function secrets(page) {
  await page.getByText('No secrets yet').waitFor();
  const put = 'orch secret put db FILE --project default';
  await submit(page, 'New secret', { Name: 'db', Value: 'first-value' }, put, 'Save');
  await submit(page, 'Update db', { Value: 'second-value' }, put, 'Save');
  await page.getByRole('row', { name: /^db unused 2 / }).waitFor();
  await submit(page, 'Remove db', {}, 'orch secret rm db --project default', 'Remove');
  await page.getByText('No secrets yet').waitFor();
}

async function access(page) {
  await open(page, 'Tokens and roles');
  await submit(
    page,
    'New token',
    { Name: 'ci' },
    'orch token create ci --role viewer --ttl 90d',
    'Create',
  );
  await page
    .getByRole('dialog')
    .getByText(/^orch_/)
    .waitFor();
  await button(page, 'Done').click();
  await submit(
    page,
    'New role',
    { Name: 'web', Rules: 'write:job:web-*' },
    "orch role put web 'write:job:web-*'",
    'Save',
  );
  await submit(
    page,
    'Bind role web',
    { Subject: 'token:ci' },
    'orch role bind web token:ci',
    'Bind',
  );
  await page.getByRole('row', { name: /^ci viewer, web / }).waitFor();
  await accessible(page);
  await submit(
    page,
    'Unbind role web from token:ci',
    {},
    'orch role unbind web token:ci',
    'Unbind',
  );
  await submit(page, 'Remove role web', {}, 'orch role rm web', 'Remove');
  await submit(page, 'Revoke ci', {}, 'orch token revoke ci', 'Revoke');
  await button(page, 'Revoke ci').waitFor({ state: 'detached' });
}

async function servers(page) {
  const items = [{ at: new Date(), controller: 'acme', server: 's1', message: 'timed out' }];
  await page.route('**/v1/controllers/errors', (route) => route.fulfill({ json: { items } }));
  await open(page, 'Servers');
  await page.getByRole('row', { name: /^s1 leader/ }).waitFor();
  await page.getByText(/acme\s+on s1 failed \w+ ago:\s+timed out/).waitFor();
  // The only server can't be removed.
  assert.equal(await button(page, 'Remove s1').count(), 0);
  const [download] = await Promise.all([
    page.waitForEvent('download'),
    submit(page, 'Download a snapshot', {}, /^orch snapshot save orch-/, 'Download'),
  ]);
  assert.ok(readFileSync(await download.path()).length > 0);
  await submit(page, 'Add a server', {}, /^orch token join --role server/, 'Create join token');
  await page.getByText(/^orch server --join \S+ --token orchjoin/).waitFor();
  await button(page, 'Done').click();
}

/** Volumes need an engine: only the empty list is the server's own answer. */
async function volumes(page) {
  const answer = (path, reply) => page.route(path, (route) => route.fulfill(reply), { times: 1 });
  await answer(/v1\/volumes\?/, { status: 503, json: { detail: 'no leader' } });
  await open(page, 'Volumes');
  await page.getByRole('alert').getByText('no leader').waitFor();
  const old = { name: 'old', node: 'n1', project: 'shop', in_use: false, used_by: [] };
  const items = [old, { ...old, name: 'data', in_use: true, used_by: ['shop/db'] }];
  const unanswered = [{ node: 'n2', reason: 'node n2 is lost', has_data: true }];
  await answer(/v1\/volumes\?/, { json: { items, unanswered } });
  await button(page, 'Try again').click();
  await page.getByText('Volumes on n2 are out of reach').waitFor();
  assert.equal(await page.getByText('shop/db').getAttribute('href'), '/ui/jobs/shop/db');
  assert.equal(await button(page, 'Remove data on n1').count(), 0);
  await answer(/v1\/volumes\/old\?project=shop&node=n1$/, { status: 204 });
  await submit(
    page,
    'Remove old on n1',
    {},
    'orch volume rm old --project shop --node n1',
    'Remove',
  );
  await page.getByText('No volumes found').waitFor();
}

async function images(page) {
  const image = { project: 'shop', name: 'web:1', digest: `sha256:${'ab'.repeat(32)}`, bytes: 9 };
  const use = { is_current: true, jobs: ['web'], problem: 'is on no server; push it again' };
  const items = [{ ...image, ...use, platform: 'linux/amd64', pushed_at: new Date() }];
  await page.route(/v1\/images(\?|$)/, (route) => route.fulfill({ json: { items } }));
  await open(page, 'Images');
  const row = page.getByRole('row', { name: /web:1.*is on no server.*abababababab/ });
  assert.equal(await row.getByRole('link').getAttribute('href'), '/ui/jobs/shop/web');
  await accessible(page);
}

async function audit(page) {
  await open(page, 'Audit');
  await page.getByText('DELETE /v1/tokens/ci').waitFor();
  assert.equal(await page.getByText('GET /v1/secrets').count(), 0);
  await page.getByRole('combobox', { name: 'Show' }).selectOption('all');
  await page.getByText('GET /v1/secrets').first().waitFor();
  // No value was read.
  assert.equal(await page.getByText('GET /v1/secrets/').count(), 0);
}

/** Folded lines are dark in the dark theme, and a button has its whole verb. */
async function versions(page, token) {
  const environment = Object.fromEntries([...'ABCDEFGHIJKL'].map((name) => [name, 'same']));
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' };
  for (const seconds of ['100', '200']) {
    const body = JSON.stringify({
      job: 'long',
      image: 'busybox:1',
      command: ['sleep', seconds],
      environment,
    });
    const post = async (request) => (await fetch('/v1/jobs', request)).ok;
    assert.ok(await page.evaluate(post, { method: 'POST', headers, body }));
  }
  await page.goto('/ui/jobs/default/long/versions');
  const folded = page.locator('.cm-collapsedLines').first();
  assert.match(
    await folded.evaluate((bar) => getComputedStyle(bar).background),
    /^rgb\(\d\d, \d\d, \d\d\) none/,
  );
  await submit(page, 'Roll back to it', {}, 'orch rollback long --to 1', 'Roll back');
  await page.getByText('long rolls back as version 3').waitFor();
  await page.getByRole('link', { name: 'Replicas' }).click();
  await page.getByRole('definition').getByText('busybox:1').waitFor();
  await agree(page, 'Stop', 'Named volumes keep their data', 'its anonymous volumes');
}

export const scenarios = {
  first_job,
  every_page,
  workflow,
  projects,
  map,
  updates,
  drain,
  proxies,
  networks,
  topics,
  migration,
  login,
  issuer,
  administration,
};
