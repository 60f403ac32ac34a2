<!-- A quota as a picture: reserved and used as in Bar, with a mark at the guarantee and at the maximum. -->
<script lang="ts">
  import type { Schemas } from '../lib/api';
  import { isOver } from '../lib/projects';

  let { quota, used = 0 }: { quota: Schemas['QuotaRow']; used?: number } = $props();
  const marks = $derived(
    [quota.guaranteed_now, quota.max].filter((one) => typeof one === 'number'),
  );
  const whole = $derived(Math.max(quota.reserved, ...marks) || 1);
  const part = (amount: number) => `${Math.min(100, (amount / whole) * 100)}%`;
</script>

<!-- Without a quota there is nothing to measure against. -->
<span class={['meter', { over: isOver(quota), none: marks.length === 0 }]} aria-hidden="true">
  {#if quota.reserved > 0}<span class="reserved" style:width={part(quota.reserved)}></span>{/if}
  <span class="used" style:width={part(used)}></span>
  {#each marks as mark, at (at)}<span class="mark" style:left={part(mark)}></span>{/each}
</span>

<style>
  .meter {
    --tone: var(--busy);
    position: relative;
    display: inline-block;
    width: var(--width, 56px);
    height: 10px;
    background: var(--line);
  }
  .over {
    --tone: var(--bad);
  }
  .none {
    visibility: hidden;
  }
  .meter span {
    position: absolute;
    inset: 0 auto 0 0;
  }
  .reserved {
    background: repeating-linear-gradient(
      135deg,
      color-mix(in srgb, var(--tone) 60%, transparent) 0 3px,
      transparent 3px 6px
    );
    border-right: 1px solid var(--tone);
  }
  .used {
    background: var(--tone);
  }
  .meter .mark {
    inset-block: -3px;
    width: 2px;
    margin-left: -1px;
    background: var(--text);
  }
</style>
