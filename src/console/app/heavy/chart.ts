/** Curves over time; loaded when they are needed. */
import uPlot from 'uplot';
import 'uplot/dist/uPlot.min.css';
import { type Panel, UNITS } from '../lib/panels';
import type { Span } from '../lib/range';
import { type Curve, type Mark, colorOf } from '../lib/series';
import { axisTime } from '../lib/words';

interface Options {
  span: Span;
  /** Seconds. */
  times: number[];
  curves: Curve[];
  marks: Mark[];
  unit: Panel['unit'];
  /** The point under the cursor and the marks near it. */
  onhover: (hover?: { point: number; marks: Mark[] }) => void;
  onselect: (from: number, to: number) => void;
}

/** Steps of the axis that are round in bytes. */
const SIZES = Array.from({ length: 55 }, (_, at) => 2 ** at);

export function chart(parent: HTMLElement, options: Options): () => void {
  const { span, times, curves, marks, unit, onhover, onselect } = options;
  const colors: Record<string, string> = {};
  // A canvas needs the colour of the theme, not its name.
  const color = (css: string) => {
    parent.style.color = css;
    return (colors[css] ??= getComputedStyle(parent).color);
  };
  const axis = {
    stroke: color('var(--quiet)'),
    font: '11px system-ui, sans-serif',
    ticks: { show: false },
  };
  const size = () => ({ width: parent.clientWidth, height: parent.clientHeight });

  function drawMarks(plot: uPlot): void {
    const { ctx, bbox } = plot;
    const pixel = devicePixelRatio;
    const place = (ms: number) => Math.round(plot.valToPos(ms / 1000, 'x', true));
    ctx.save();
    for (const { at, until = at, tone, expected } of marks) {
      const x = place(Math.max(at, span.from));
      const width = place(Math.min(until, span.to)) - x;
      if (expected) {
        const [low = 0, high = 0] = expected.map((value) => plot.valToPos(value, 'y', true));
        const box = [x, high, Math.max(width, 4 * pixel), low - high] as const;
        ctx.fillStyle = ctx.strokeStyle = color('var(--good)');
        ctx.lineWidth = pixel;
        ctx.setLineDash([]);
        ctx.strokeRect(...box);
        ctx.globalAlpha = 0.2;
        ctx.fillRect(...box);
      }
      ctx.fillStyle = color(`var(--${tone})`);
      ctx.globalAlpha = 0.12;
      ctx.fillRect(x, bbox.top, width, bbox.height);
      ctx.globalAlpha = 0.4;
      ctx.fillRect(x, bbox.top, pixel, bbox.height);
      ctx.globalAlpha = 1;
      ctx.fill(
        new Path2D(`M${x + pixel / 2} ${bbox.top}l${-4 * pixel} ${-6 * pixel}h${8 * pixel}z`),
      );
    }
    ctx.restore();
  }
  function hover(plot: uPlot): void {
    const { idx: point, left = 0 } = plot.cursor;
    const [from, to] = [plot.posToVal(left - 5, 'x') * 1000, plot.posToVal(left + 5, 'x') * 1000];
    const near = marks.filter(({ at, until = at }) => at <= to && until >= from);
    onhover(typeof point === 'number' ? { point, marks: near } : undefined);
  }
  function select(plot: uPlot): void {
    const { left, width } = plot.select;
    if (width > 0)
      onselect(plot.posToVal(left, 'x') * 1000, plot.posToVal(left + width, 'x') * 1000);
  }

  const expectedMax = Math.max(0, ...marks.map(({ expected }) => expected?.[1] ?? 0));
  const single = curves.filter((curve) => !curve.limit).length === 1;
  const plot = new uPlot(
    {
      ...size(),
      padding: [10, 16, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: true, y: false, setScale: false, dist: 5 } },
      axes: [
        {
          ...axis,
          size: 24,
          space: 70,
          grid: { show: false },
          values: (_, ticks, __, ___, step) => ticks.map((at) => axisTime(at, step)),
        },
        {
          ...axis,
          space: 24,
          grid: { stroke: color('var(--line)'), width: 0.6 },
          incrs: unit.startsWith('bytes') ? SIZES : undefined,
          size: (_, texts) => 10 + 6.5 * Math.max(4, ...(texts ?? []).map((text) => text.length)),
          values: (_, ticks) => ticks.map(UNITS[unit]),
        },
      ],
      scales: {
        x: { range: [span.from / 1000, span.to / 1000] },
        y: {
          range: (_, min, max) => [Math.min(0, min * 1.1), Math.max(max, expectedMax) * 1.1 || 1],
        },
      },
      series: [
        {},
        ...curves.map((curve, at): uPlot.Series => {
          const { values, limit } = curve;
          const stroke = color(colorOf(curve, at));
          // A value between two gaps has no line.
          const alone = [...values.keys()].filter(
            (at) => values[at] !== null && (values[at - 1] ?? values[at + 1] ?? null) === null,
          );
          return {
            stroke,
            fill: single && !limit ? `${colorOf(curve, at)}1f` : undefined,
            dash: limit ? [6, 4] : undefined,
            width: 1.5,
            points: { show: false, filter: alone, size: 4, fill: stroke },
          };
        }),
      ],
      hooks: { draw: [drawMarks], setCursor: [hover], setSelect: [select] },
    },
    [times, ...curves.map(({ values }) => values)],
    parent,
  );
  const resized = new ResizeObserver(() => plot.setSize(size()));
  resized.observe(parent);
  return () => {
    resized.disconnect();
    plot.destroy();
  };
}
