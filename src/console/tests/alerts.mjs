// `shop/worker` is in a crash loop and `shop/web` runs. The webhook of the receiver `ops` fails.
import assert from 'node:assert/strict';
import { accessible, button, heading, open, submit } from './scenarios.mjs';

const list = (page) => page.getByRole('list', { name: 'Alerts' });

async function anAlertLeads(page) {
  await page.goto('/');
  await list(page).getByText('orch logs shop/worker').waitFor();
  await heading(page, /^\d alerts? (is|are) firing$/).waitFor();
  assert.equal(
    await page.getByRole('list', { name: 'Needs attention' }).getByText('worker').count(),
    0,
  );
  await list(page)
    .getByRole('link', { name: /crash loop/ })
    .click();
  await heading(page, /^shop\/worker/).waitFor();
  const command =
    'orch alert silence CrashLoop --for 2h --match instance=n1 --match orch_job=worker --comment known --project shop';
  await submit(page, 'Silence CrashLoop', { Comment: 'known' }, command, 'Silence');
  await list(page)
    .getByText(/silenced until/)
    .waitFor();
}

async function silencesReceiversAndRules(page) {
  await open(page, 'Alerts');
  await page.getByRole('row', { name: /^CrashLoop shop .* known/ }).waitFor();
  await accessible(page);
  await submit(page, 'Test ops', {}, 'orch alert receiver test ops', 'Send');
  await page.getByRole('dialog').getByText('was not delivered').waitFor();
  await button(page, 'Cancel').click();
  await submit(page, 'End silence 1 of CrashLoop', {}, 'orch alert unsilence 1', 'End');
  await page.getByText('No silences.').waitFor();
  await page.getByText('Delivery to ops failed').waitFor();
  await submit(page, 'Enable Anomaly', {}, 'orch alert enable Anomaly', 'Enable');
  await button(page, 'Disable Anomaly').waitFor();
  await open(page, 'Events');
  await page
    .getByRole('listitem')
    .filter({ hasText: /CrashLoop.*firing\s+job worker, on n1/s })
    .waitFor();
}

/** Findings need hours of measurements, so they are given; plan and change are the server's. */
async function adviceAndAnomalies(page) {
  const web = { project: 'shop', job: 'web' };
  const advice = [{ ...web, kind: 'too_large', message: 'memory too large', days: 8 }];
  const changes = [
    { ...web, request: { if_version: 1, tasks: [{ task: 'web', memory: 32 << 20 }] } },
  ];
  await page.route(
    '**/v1/advice',
    (route) => route.fulfill({ json: { summary: '', gaps: [], advice, changes } }),
    { times: 1 },
  );
  const started_at = new Date(Date.now() - 600_000);
  const items = [
    {
      ...web,
      signal: 'cpu',
      expected_low: 0.1,
      expected_high: 0.4,
      started_at,
      sentence: 'CPU rose',
    },
  ];
  await page.route('**/v1/anomalies?*', (route) => route.fulfill({ json: { items } }));

  await open(page, 'Advice');
  const card = page.getByRole('region', { name: 'shop/web' });
  await button(card, 'Plan').click();
  await submit(page, 'Resize shop/web', {}, 'orch advise web --project shop --apply', 'Resize');
  await page.getByText('shop/web is updating to version 2').waitFor();
  await card.getByText(/too little history:/).waitFor();
  await card.getByRole('link').click();
  const chart = (name) => page.getByRole('figure', { name, exact: true });
  await chart('CPU')
    .getByText(/expected\s+100m to 400m/)
    .waitFor();
  await chart('Memory')
    .getByText(/deployment/)
    .waitFor();
  assert.equal(await chart('Memory').getByText('anomaly').count(), 0);
}

export async function alerts(page) {
  // First, while the alert does not fire yet.
  await page.goto('/ui/projects');
  await page.getByRole('link', { name: 'Last 7 days' }).click();
  await button(page, 'Waste EUR').waitFor();
  await adviceAndAnomalies(page);
  await anAlertLeads(page);
  await silencesReceiversAndRules(page);
}
