<!-- Advice on reservations and capacity, by job. -->
<script lang="ts">
  import { choose, place } from '../lib/place.svelte';
  import { session } from '../lib/session.svelte';
  import { flags } from '../lib/words';
  import AdviceList from '../parts/AdviceList.svelte';
  import Commands from '../parts/Commands.svelte';
  import Heading from '../parts/Heading.svelte';

  const history = $derived(place.query.get('history') ?? '');
  const query = $derived({ project: session.project, history });
</script>

<div class="stack">
  <Heading
    title="Advice"
    about="What jobs reserve against what they use, and when capacity runs out."
  >
    <select
      aria-label="History"
      value={history}
      onchange={(event) => choose({ history: event.currentTarget.value })}
    >
      <option value="1h">Last hour</option>
      <option value="1d">Last day</option>
      <option value="">Last 8 days</option>
      <option value="30d">Last 30 days</option>
    </select>
  </Heading>
  {#key history}<AdviceList {query} />{/key}
  <Commands
    manual="advice"
    commands={{
      'Show the advice': `orch advise${flags(query)}`,
      'Apply all of it': `orch advise${flags(query)} --apply`,
    }}
  />
</div>
