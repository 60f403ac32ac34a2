<script lang="ts">
  /** The picture of the map. While it is moved, what is drawn is shifted: that is much cheaper than to draw. */
  import { theme } from '../lib/theme.svelte';
  import { type Eye, type Look, draw, palette } from './draw';
  import type { Scene } from './scene';
  import { MARGIN, shifted } from './shift';

  interface Props {
    scene: Scene;
    look: Look;
    label: string;
    /** What is seen; the whole map if it is undefined. */
    eye: Eye | undefined;
    /** Called with a place on the map. */
    onchoose: (x: number, y: number) => void;
  }
  let { scene, look, label, eye = $bindable(), onchoose }: Props = $props();

  /** After the last turn of a wheel or press of a key. */
  const REST_MS = 150;

  let canvas: HTMLCanvasElement | undefined = $state();
  let [width, height] = $state([0, 0]);
  /** Fingers on the picture, and whether a wheel or key has just moved it. */
  let [held, turning] = $state([0, false]);
  const moving = $derived(held > 0 || turning);

  const whole = $derived.by((): Eye => {
    const scale = Math.min(
      1.6,
      (width - 40) / (scene.width || 1),
      (height - 40) / (scene.height || 1),
    );
    const safe = Math.max(scale, 0.01);
    return {
      scale: safe,
      x: scene.width / 2 - width / 2 / safe,
      y: Math.min(-20 / safe, scene.height / 2 - height / 2 / safe),
    };
  });
  const seen = $derived(eye ?? whole);
  const colors = $derived.by(() => {
    void theme.theme;
    return canvas ? palette(document.body) : {};
  });
  /** Another one has to be drawn. */
  const picture = $derived({ scene, look, colors, width, height });

  let drawn: { picture: typeof picture; eye: Eye; whole: boolean } | undefined;
  $effect(() => {
    if (!canvas || width === 0) return;
    const [target, context] = [canvas, canvas.getContext('2d')];
    const [now, where, hurry] = [picture, seen, moving];
    const frame = requestAnimationFrame(() => {
      if (!context) return;
      const known = drawn?.picture === now && (hurry || drawn.whole) ? drawn.eye : undefined;
      const transform = known && shifted(known, where, width, height, hurry);
      if (transform !== undefined) {
        target.style.transform = transform;
        return;
      }
      const size = [width, height].map((side) => (side + 2 * MARGIN) * devicePixelRatio);
      const [wide = 0, high = 0] = size.map(Math.round);
      if (target.width !== wide || target.height !== high)
        [target.width, target.height] = [wide, high];
      target.style.transform = '';
      const whole = draw(context, scene, where, look, colors, hurry);
      drawn = { picture: now, eye: where, whole };
      if (scene.boxes.length > 0) performance.mark('orch:map');
    });
    return () => cancelAnimationFrame(frame);
  });

  let rest: ReturnType<typeof setTimeout> | undefined;
  function move(to: Eye | undefined): void {
    eye = to;
    turning = true;
    clearTimeout(rest);
    rest = setTimeout(() => (turning = false), REST_MS);
  }
  function zoom(factor: number, x = width / 2, y = height / 2): void {
    const scale = Math.min(6, Math.max(whole.scale / 2, seen.scale * factor));
    move({
      scale,
      x: seen.x + x / seen.scale - x / scale,
      y: seen.y + y / seen.scale - y / scale,
    });
  }
  function wheel(event: WheelEvent): void {
    event.preventDefault();
    zoom(Math.exp(-event.deltaY / 400), event.offsetX, event.offsetY);
  }

  const fingers = new Map<number, PointerEvent>();
  /** How far they have gone: who only presses chooses. */
  let gone = 0;
  function down(event: PointerEvent): void {
    (event.currentTarget as Element).setPointerCapture(event.pointerId);
    fingers.set(event.pointerId, event);
    held = fingers.size;
    gone = 0;
  }
  function drag(event: PointerEvent): void {
    const before = fingers.get(event.pointerId);
    if (!before) return;
    const [dx, dy] = [event.clientX - before.clientX, event.clientY - before.clientY];
    const other = [...fingers.values()].find(({ pointerId }) => pointerId !== event.pointerId);
    fingers.set(event.pointerId, event);
    gone += Math.abs(dx) + Math.abs(dy);
    if (other) {
      const far = (one: PointerEvent) =>
        Math.hypot(one.clientX - other.clientX, one.clientY - other.clientY);
      zoom(far(event) / (far(before) || 1));
    } else {
      move({ ...seen, x: seen.x - dx / seen.scale, y: seen.y - dy / seen.scale });
    }
  }
  function lift(event: PointerEvent): void {
    fingers.delete(event.pointerId);
    held = fingers.size;
  }
  function up(event: PointerEvent): void {
    lift(event);
    if (gone <= 4) {
      onchoose(seen.x + event.offsetX / seen.scale, seen.y + event.offsetY / seen.scale);
    }
  }
  function key(event: KeyboardEvent): void {
    const step = 60 / seen.scale;
    const way = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] }[
      event.key
    ];
    if (way) move({ ...seen, x: seen.x + (way[0] ?? 0) * step, y: seen.y + (way[1] ?? 0) * step });
    else if (event.key === '+' || event.key === '=') zoom(1.3);
    else if (event.key === '-') zoom(1 / 1.3);
    else if (event.key === '0') move(undefined);
    else return;
    event.preventDefault();
  }
</script>

<!-- svelte-ignore a11y_no_noninteractive_tabindex, a11y_no_noninteractive_element_interactions -->
<div
  class={['map', { moving }]}
  tabindex="0"
  role="application"
  aria-label={label}
  bind:clientWidth={width}
  bind:clientHeight={height}
  onwheel={wheel}
  onpointerdown={down}
  onpointermove={drag}
  onpointerup={up}
  onpointercancel={lift}
  onkeydown={key}
>
  <canvas bind:this={canvas} style:--margin="{MARGIN}px"></canvas>
</div>

<style>
  .map {
    position: absolute;
    inset: 0;
    overflow: hidden;
    cursor: grab;
    touch-action: none;
  }
  .map.moving {
    cursor: grabbing;
  }
  .map:focus-visible {
    outline-offset: -2px;
  }
  canvas {
    position: absolute;
    inset: calc(-1 * var(--margin));
    width: calc(100% + 2 * var(--margin));
    height: calc(100% + 2 * var(--margin));
    transform-origin: var(--margin) var(--margin);
    will-change: transform;
    pointer-events: none;
  }
</style>
