// The job `db` has the volume `notes` on n1, and n2 is empty.
import assert from 'node:assert/strict';
import { accessible, button, submit } from './scenarios.mjs';

export async function moves(page) {
  await page.goto('/ui/volumes');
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
