<!-- The images that were pushed, and the jobs that use them. -->
<script lang="ts">
  import type { Schemas } from '../lib/api';
  import { now } from '../lib/now.svelte';
  import { Resource, list } from '../lib/rest.svelte';
  import { session } from '../lib/session.svelte';
  import { age, bytes, clock, flags, jobName } from '../lib/words';
  import Commands from '../parts/Commands.svelte';
  import Heading from '../parts/Heading.svelte';
  import JobLinks from '../parts/JobLinks.svelte';
  import Loaded from '../parts/Loaded.svelte';
  import State from '../parts/State.svelte';
  import Table from '../parts/Table.svelte';

  type Row = Schemas['ImageView'];
  const scope = { project: session.project };
  const images = new Resource((signal) => list<Row>('/v1/images', scope, signal));
  const fullName = (row: Row) => jobName({ project: row.project, job: row.name });
</script>

<div class="stack">
  <Heading title="Images" about="What was pushed to the cluster, and the jobs that use it." />
  <Loaded of={images}>
    {#snippet content(all)}
      <Table
        label="Images"
        rows={all}
        id={(row: Row) => `${row.project}/${row.name}@${row.digest}`}
        empty="No images yet. A pushed image reaches every node without a registry."
        columns={[
          { title: 'Image', value: fullName },
          { title: 'Used by', value: (row) => row.jobs.length },
          { title: 'Digest', value: (row) => row.digest, wide: true },
          { title: 'Platform', value: (row) => row.platform, wide: true },
          { title: 'Size', value: (row) => row.bytes, number: true, wide: true },
          { title: 'Pushed', value: (row) => row.pushed_at, number: true, wide: true },
        ]}
      >
        {#snippet cells(row: Row)}
          <td>
            {fullName(row)}
            {#if row.digest && !row.is_current}<State word="superseded" />{/if}
            {#if row.problem}
              <div>
                {#if row.digest}<State word="degraded" />{/if}
                <span class="quiet">{row.problem}</span>
              </div>
            {/if}
          </td>
          <td><JobLinks project={row.project} jobs={row.jobs} /></td>
          <td class="wide" title={row.digest}>{row.digest.slice(7, 19)}</td>
          <td class="wide">{row.platform}</td>
          <td class="number wide">{row.digest ? bytes(row.bytes) : '–'}</td>
          <td class="number wide" title={clock(row.pushed_at, now.ms)}>
            {age(now.ms, row.pushed_at)} ago
          </td>
        {/snippet}
      </Table>
    {/snippet}
  </Loaded>
  <Commands
    manual="images"
    commands={{
      'List images': `orch image ls${flags(scope)}`,
      'Push one': `orch image push NAME${flags(scope)}`,
      'Remove one': `orch image rm NAME${flags(scope)}`,
    }}
  />
</div>
