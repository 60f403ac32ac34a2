<!-- A commit: its ID, subject and author. -->
<script lang="ts">
  import type { Schemas } from '../lib/api';
  import { shortCommit } from '../lib/words';
  let { commit }: { commit: Schemas['CommitRow'] } = $props();
</script>

<span class="commit">
  <code title={commit.id}>{shortCommit(commit.id)}</code>
  {commit.subject}
  <span class="quiet">{commit.author}{commit.signer ? `, signed by ${commit.signer}` : ''}</span>
</span>

<style>
  .commit {
    overflow-wrap: anywhere;
  }
</style>
