// Drives the console in Chromium: node drive.mjs SCENARIO. The tests in tests/it/console start it, with a
// cluster behind it and these settings:
//   ORCH_CONSOLE        the address of the console
//   ORCH_CONSOLE_TOKEN  an API token, if the cluster asks for one
//   ORCH_CONSOLE_RULES  host names that are not in any DNS
//   CHROMIUM            the browser [default: chromium-headless-shell]
import { chromium } from 'playwright-core';
import { alerts } from './alerts.mjs';
import { incident } from './incident.mjs';
import { moves } from './moves.mjs';
import { releases } from './releases.mjs';
import { scenarios as others } from './scenarios.mjs';
import { sources } from './sources.mjs';
import { spending } from './spending.mjs';

const scenarios = { ...others, alerts, incident, moves, releases, sources, spending };
const name = process.argv[2] ?? '';
const scenario = scenarios[name];
if (!scenario) throw new Error(`no scenario ${name}; there are ${Object.keys(scenarios)}`);
const PATIENCE_MS = 120_000;
const url = process.env.ORCH_CONSOLE ?? 'http://127.0.0.1:7400';

const browser = await chromium.launch({
  timeout: PATIENCE_MS,
  executablePath: process.env.CHROMIUM ?? '/usr/bin/chromium-headless-shell',
  // It must not look for servers of its own.
  args: [
    '--disable-quic',
    '--no-first-run',
    '--disable-background-networking',
    '--disable-component-update',
    '--disable-sync',
    `--host-resolver-rules=${process.env.ORCH_CONSOLE_RULES ?? ''}`,
  ],
});
const context = await browser.newContext({ baseURL: url, ignoreHTTPSErrors: true });
// The machine may have much else to do.
context.setDefaultTimeout(PATIENCE_MS);
const page = await context.newPage();
const errors = [];
page.on('pageerror', (error) => errors.push(`${error.stack ?? error}`));
page.on('console', (message) => {
  // What a page may not do, and what it does wrong. Refused requests are part of some scenarios.
  const text = message.text();
  if (message.type() === 'error' && !text.startsWith('Failed to load resource')) errors.push(text);
});
try {
  await scenario(page, process.env);
  if (errors.length > 0) throw new Error(`errors in the page:\n${errors.join('\n')}`);
} catch (error) {
  console.error(error);
  console.error(`${page.url()} shows:\n${await page.locator('body').innerText()}`);
  console.error(errors.join('\n'));
  process.exitCode = 1;
}
await browser.close();
