// The job `db` has the volume `notes` on n1, and n2 is empty.
// The backup `daily` has saved only the volume `pages` of the job `wiki`.
import assert from 'node:assert/strict';
import { accessible, button, submit } from './scenarios.mjs';

export async function moves(page) {
  await page.goto('/ui/jobs/default/wiki');
  await page.getByText(/last backup: \w+ ago/).waitFor();
  await page.goto('/ui/events');
  const event = page.getByRole('listitem').filter({ hasText: 'backup succeeded' });
  await event.getByRole('link', { name: 'daily' }).click();
  await page.getByRole('row', { name: /^pages .* \w+ ago/ }).waitFor();
  await page.getByRole('row', { name: /^notes .* never/ }).waitFor();
  await page.getByRole('row', { name: /^daily .* succeeded \w+ ago .* n2:\// }).waitFor();

  const dialog = page.getByRole('dialog');
  const command = 'orch volume move notes --project default --node n1 --to n2 --bandwidth 20Mi';
  await submit(page, 'Move notes from n1', { Bandwidth: '20Mi' }, command, 'Dry run');
  await dialog.getByText('Jobs: db').waitFor();
  // Other values need another dry run.
  await dialog.getByRole('textbox', { name: 'Bandwidth' }).fill('');
  await button(dialog, 'Dry run').click();
  await dialog.getByText('Pause: about').waitFor();
  await button(dialog, 'Move').click();

  const list = page.getByRole('region', { name: 'Moves' });
  await list.waitFor();
  await accessible(page);
  await list.getByText('done').waitFor();
  await list.getByText('volume notes moved from n1 to n2').waitFor();
  await page.getByRole('row', { name: /n1 outdated/ }).waitFor();
  await button(page, 'Move notes from n2').waitFor();
  assert.equal(await button(page, 'Move notes from n1').count(), 0);
}
