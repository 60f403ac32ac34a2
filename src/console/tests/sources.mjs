// The manual source `shop/prod` has applied the commit FIRST; a newer one scales `web` to 2. The
// source `shop/broken` has a misspelled key.
import { accessible, button, heading, open, submit } from './scenarios.mjs';

export async function sources(page, { FIRST, SECOND }) {
  await page.goto('/ui/sources');
  await page
    .getByRole('row', { name: /^shop\/broken failed/ })
    .getByRole('link')
    .click();
  await page
    .getByRole('region', { name: 'Sync 1', exact: true })
    .getByText('broken/api.yaml:3')
    .waitFor();

  await open(page, 'Sources');
  await page.getByRole('link', { name: 'shop/prod' }).click();
  await page.getByRole('row', { name: /^web job synced healthy/ }).waitFor();
  await button(page, 'Show diff').click();
  const diff = page.getByRole('region', { name: 'Diff' });
  await diff.getByText(/replicas\s+1\s+→\s+2/).waitFor();
  await accessible(page);
  await submit(
    page,
    'Apply this diff',
    {},
    `orch source sync shop/prod --commit ${SECOND}`,
    'Sync',
  );
  await diff.getByText('No changes.').waitFor();

  const first = FIRST.slice(0, 8);
  await submit(
    page,
    `Roll back to ${first}`,
    {},
    `orch source rollback shop/prod --to ${first}`,
    'Roll back',
  );
  await heading(page, /held/).waitFor();
  await submit(page, 'Suspend', {}, 'orch source suspend shop/prod --for 30m', 'Suspend');
  await submit(page, 'Resume', {}, 'orch source resume shop/prod', 'Resume');
  await heading(page, /held/).waitFor();

  await page.getByRole('link', { name: 'web', exact: true }).click();
  await page.getByText('belongs to source prod').waitFor();
  await page.getByRole('link', { name: 'Versions' }).click();
  await page
    .getByRole('listitem')
    .filter({ hasText: /Scale web\s+Ada/ })
    .waitFor();
}
