import { expect, test } from 'vitest';
import type { Schemas } from './api';
import { type Release, changes, offersUndo, submitted, undo } from './releases';

const job = (name: string, changed: boolean, warnings: string[] = []) =>
  ({ project: 'shop', job: name, version: 2, changed, warnings }) as Schemas['SubmittedJob'];
const release = (state: string, more: object = {}) =>
  ({ project: 'shop', number: 3, jobs: [{ job: 'web', state }], removals: [], ...more }) as never;

test('a reply names its release, each changed job, and new warnings', () => {
  const jobs = [job('db', false, ['old']), job('web', true, ['new'])];
  const releases = [{ project: 'shop', number: 3, created: true }];
  expect(submitted({ jobs, releases }, ['old'])).toBe(
    'release shop/3 started; submitted shop/web version 2. Warning: new',
  );
  expect(submitted({ jobs: [job('db', false)] }, [])).toBe('no job has changed');
});

test('a release names the jobs that leave with it', () => {
  const removals = [
    { job: 'old', state: 'left_undone' },
    { job: 'kept', state: 'cancelled' },
  ];
  expect(changes(release('up', { removals, hidden: 2 }))).toBe('web, 2 more; removes old');
});

test('an undo is offered until nothing runs the release', () => {
  const releases: Release[] = [
    release('up'),
    release('up', { undone_by: 4 }),
    release('redefined', { undone_by: 4 }),
    release('failed', { undoing: true }),
  ];
  expect(releases.map(offersUndo)).toEqual([true, true, false, false]);
  expect(undo(release('up')).command({ except: 'a, b' })).toBe(
    'orch release undo 3 --project shop --except a --except b',
  );
});
