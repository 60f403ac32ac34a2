// The run `tidy.1` spends more than its budget in its first step, and its second asks a question.
import { accessible, button, open, submit } from './scenarios.mjs';

export async function spending(page) {
  await page.goto('/ui/runs/default/tidy.1');
  await page.getByRole('region', { name: 'Step prune' }).getByText('is exhausted').waitFor();
  await submit(
    page,
    'Raise budget',
    { cost: '9' },
    'orch runs approve tidy.1 --budget cost=9',
    'Raise',
  );
  await button(page, 'Answer').waitFor();
  await accessible(page);
  await submit(
    page,
    'Answer',
    { keep: '7' },
    'orch runs signal tidy.1 prune --answer keep=7',
    'Answer',
  );
  await page.getByRole('log').getByText('keeping 7').waitFor();

  await open(page, 'Runs');
  await page.getByRole('combobox', { name: 'Costs by' }).selectOption('By step');
  await page.getByRole('row', { name: /^tidy scan cost 3/ }).waitFor();
}
