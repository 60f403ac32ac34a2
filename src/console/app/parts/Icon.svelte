<!-- A line icon beside a text, on a grid of 16 by 16. -->
<script lang="ts" module>
  const circle = (x: number, y: number, r: number) =>
    `M${x - r} ${y}a${r} ${r} 0 1 0 ${2 * r} 0a${r} ${r} 0 1 0 ${-2 * r} 0`;
  const PATHS = {
    overview: 'M2 2h5v7H2zM9.5 2H14v3H9.5zM2 11.5h5V14H2zM9.5 7.5H14V14H9.5z',
    alerts: 'M2.5 11.5 4 9V6a4 4 0 0 1 8 0v3l1.5 2.5zM6.5 14h3',
    advice: 'M6 12v-2a4.5 4.5 0 1 1 4 0v2zM6.5 14.5h3',
    jobs: 'M8 1.5 14 4.5v7l-6 3-6-3v-7zM2 4.5l6 3 6-3M8 7.5v7',
    runs: `${circle(8, 8, 6.5)}M6.5 5.5v5l4-2.5z`,
    topics: 'M2 3.5h12v9H2zM2 4l6 5 6-5',
    sources: `${circle(4, 12.5, 2)}${circle(12, 4, 2)}M4 1.5v9M12 6a6.5 6.5 0 0 1-6 6.5`,
    projects: 'M1.5 3H6l1.5 2h7v8h-13z',
    volumes: 'M2.5 4a5.5 2 0 1 0 11 0 5.5 2 0 1 0-11 0v8a5.5 2 0 0 0 11 0V4M2.5 8a5.5 2 0 0 0 11 0',
    images: 'M2 9.5h12V14H2zM3.5 9.5V6h9v3.5M5.5 6V2.5h5V6',
    map: `${circle(3.5, 8, 2)}${circle(12, 3.5, 2)}${circle(12, 12.5, 2)}M5.5 7 10 4.5M5.5 9l4.5 2.5`,
    logs: 'M2 3h12M2 6.3h8M2 9.7h11M2 13h6',
    metrics: 'M2 2v12h12M4.5 10.5l3-4 2.5 2L14 4',
    events: 'M9 1.5 3 9h4.5L7 14.5 13 7H8.5z',
    variables: `M2 4.5h6.5m4 0H14M2 11.5h1.5m4 0H14${circle(10.5, 4.5, 2)}${circle(5.5, 11.5, 2)}`,
    secrets: 'M3 7h10v7H3zM5 7V5a3 3 0 0 1 6 0v2M8 10v1',
    tree: 'M2 2h5v3H2zM9 6.5h5v3H9zM9 11.5h5v3H9zM4.5 5v8H9M4.5 8H9',
    nodes: 'M4 4h8v8H4zM6.5 1.5V4m3-2.5V4m-3 8v2.5m3-2.5v2.5M1.5 6.5H4m-2.5 3H4m8-3h2.5M12 9.5h2.5',
    pools: 'M8 2l6.5 3L8 8 1.5 5zM1.5 8 8 11l6.5-3M1.5 11 8 14l6.5-3',
    policies: 'M3 1.5h10v13H3zM5.5 5h5M5.5 10 7 11.5 10.5 8',
    servers: 'M2 2h12v5H2zM2 9h12v5H2zM4.5 4.5h1m-1 7h1',
    networks: 'M6 2h4v3H6zM2 11h4v3H2zM10 11h4v3h-4zM8 5v3M4 11V8h8v3',
    proxies: 'M1.5 8H6l3-4h5m-2-2 2 2-2 2M6 8l3 4h5m-2-2 2 2-2 2',
    key: `${circle(5, 11, 3)}M7.2 8.8 13.5 2.5M11.5 4.5l2 2`,
    audit: 'M8 1.5l5.5 2V8c0 3-2.5 5.5-5.5 6.5C5 13.5 2.5 11 2.5 8V3.5zM5.5 8l2 2 3-4',
    manual: 'M8 4C6 2.5 4 2.5 1.5 3v9.5C4 12 6 12 8 13.5c2-1.5 4-1.5 6.5-1V3C12 2.5 10 2.5 8 4v9.5',
    search: `${circle(7, 7, 4.5)}M10.5 10.5 14 14`,
    menu: 'M2 4h12M2 8h12M2 12h12',
    system: `${circle(8, 8, 6)}M8 2v12M10 3v10M12 4v8`,
    light: `${circle(8, 8, 3)}M8 1v1.5m0 11V15M1 8h1.5m11 0H15M3 3l1 1m8 8 1 1M3 13l1-1m8-8 1-1`,
    dark: 'M6.5 2A6.2 6.2 0 1 0 14 9.5 5.7 5.7 0 0 1 6.5 2z',
  };
  export type IconName = keyof typeof PATHS;
</script>

<script lang="ts">
  let { name }: { name: IconName } = $props();
</script>

<svg viewBox="0 0 16 16" width="16" height="16" aria-hidden="true"><path d={PATHS[name]} /></svg>

<style>
  svg {
    flex: none;
    vertical-align: -3px;
    fill: none;
    stroke: var(--icon, currentcolor);
    stroke-width: 1.3;
    stroke-linecap: round;
    stroke-linejoin: round;
  }
</style>
