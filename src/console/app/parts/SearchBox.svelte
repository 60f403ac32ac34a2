<!-- A parameter of the address, set when typing pauses. -->
<script lang="ts">
  import { choose, place } from '../lib/place.svelte';

  let { name, label, placeholder }: { name: string; label: string; placeholder: string } = $props();
  const value = $derived(place.query.get(name) ?? '');
  let timer: ReturnType<typeof setTimeout>;
  function type(text: string): void {
    clearTimeout(timer);
    timer = setTimeout(() => choose({ [name]: text, around: '' }), 300);
  }
  $effect(() => () => clearTimeout(timer));
</script>

<input
  type="search"
  aria-label={label}
  {placeholder}
  {value}
  spellcheck="false"
  oninput={(event) => type(event.currentTarget.value)}
/>

<style>
  input {
    flex: 1 1 200px;
    min-width: 0;
  }
</style>
