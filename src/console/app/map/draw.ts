/** Draws the map. Cells of one colour are drawn at once, so that 10,000 take a few milliseconds. */
import { type Box, CELL, type Dot, EDGE, HEAD, type Scene } from './scene';
import { MARGIN } from './shift';

export interface Eye {
  x: number;
  y: number;
  scale: number;
}

export type Colour = 'health' | 'cpu' | 'memory';

export interface Look {
  colour: Colour;
  /** Only what has this text is bright. */
  text: string;
  chosen?: string;
}

const SIZE = 12;
const LINES_IN_A_HURRY = 300;

/** Colours of the theme, as a canvas needs them. */
export function palette(element: HTMLElement): Record<string, string> {
  const probe = document.createElement('i');
  element.append(probe);
  const names = ['card', 'line', 'text', 'quiet', 'good', 'busy', 'warn', 'bad', 'raised', 'link'];
  const colors = names.map((name) => {
    probe.style.color = `var(--${name})`;
    return [name, getComputedStyle(probe).color] as const;
  });
  probe.remove();
  return Object.fromEntries(colors);
}

/** How a replica is, as one of the theme's colours. */
export function tone(dot: Dot): string {
  if (['failed', 'lost'].includes(dot.state)) return 'bad';
  // Past moments only have a state.
  if (dot.state === 'running') return dot.ready === false || dot.unstable ? 'warn' : 'good';
  return 'busy';
}

export function matches(box: Box, dot: Dot | undefined, text: string): boolean {
  const all = `${box.title} ${dot ? `${dot.job}.${dot.index} ${dot.node} ${dot.state}` : ''}`;
  return all.toLowerCase().includes(text.toLowerCase());
}

/** Draws what an eye sees and the margin around it. In a hurry many lines are left out; returns whether all is
 * there. */
export function draw(
  context: CanvasRenderingContext2D,
  scene: Scene,
  seen: Eye,
  look: Look,
  colors: Record<string, string>,
  hurry: boolean,
): boolean {
  const { canvas } = context;
  const [ratio, { scale }] = [devicePixelRatio, seen];
  const eye = { x: seen.x - MARGIN / scale, y: seen.y - MARGIN / scale };
  context.setTransform(1, 0, 0, 1, 0, 0);
  context.clearRect(0, 0, canvas.width, canvas.height);
  const unit = scale * ratio;
  context.setTransform(unit, 0, 0, unit, -eye.x * unit, -eye.y * unit);
  const [right, bottom] = [eye.x + canvas.width / unit, eye.y + canvas.height / unit];
  const boxes = scene.boxes.filter(
    (box) =>
      box.x < right && box.x + box.width > eye.x && box.y < bottom && box.y + box.height > eye.y,
  );
  const color = (name: string) => colors[name] ?? 'gray';

  const lines = !hurry || scene.lines.length <= LINES_IN_A_HURRY;
  if (lines) {
    for (const { from, to, connections, unanswered, via_proxy } of scene.lines) {
      const far = look.chosen !== undefined && look.chosen !== from.key && look.chosen !== to.key;
      context.globalAlpha = far ? 0.15 : 0.8;
      context.strokeStyle = color(unanswered > 0 ? 'bad' : 'quiet');
      context.setLineDash(unanswered > 0 ? [6, 4] : via_proxy ? [2, 3] : []);
      context.lineWidth = Math.min(6, 1 + Math.log2(1 + connections) / 2);
      const [x1, y1] = [from.x + from.width, from.y + HEAD / 2 + 4];
      const [x2, y2] = [to.x, to.y + HEAD / 2 + 4];
      const bend = Math.max(30, Math.abs(x2 - x1) / 2);
      context.beginPath();
      context.moveTo(x1, y1);
      context.bezierCurveTo(x1 + bend, y1, x2 - bend, y2, x2, y2);
      // Where it leads.
      context.moveTo(x2 - 7, y2 - 4);
      context.lineTo(x2, y2);
      context.lineTo(x2 - 7, y2 + 4);
      context.stroke();
    }
    context.setLineDash([]);
    context.globalAlpha = 1;
  }

  context.lineWidth = 1 / scale;
  for (const box of boxes) {
    context.fillStyle = color(box.inside ? 'card' : 'raised');
    context.strokeStyle = color(box.key === look.chosen ? 'link' : 'line');
    context.fillRect(box.x, box.y, box.width, box.height);
    context.strokeRect(box.x, box.y, box.width, box.height);
  }

  const most = look.colour === 'health' ? 0 : highest(scene, look.colour);
  const cells = new Map<string, [number, number][]>();
  for (const box of boxes) {
    box.dots.forEach((dot, number) => {
      const name = look.colour === 'health' ? tone(dot) : heat(dot, look.colour, most);
      const dim = look.text !== '' && !matches(box, dot, look.text);
      const key = dim ? `dim ${name}` : name;
      const x = box.x + EDGE + (number % box.columns) * CELL;
      const y = box.y + HEAD + Math.floor(number / box.columns) * CELL;
      const places = cells.get(key);
      if (places) places.push([x, y]);
      else cells.set(key, [[x, y]]);
    });
  }
  for (const [key, places] of cells) {
    const name = key.replace('dim ', '');
    context.globalAlpha = key === name ? 1 : 0.2;
    context.fillStyle = colors[name] ?? name;
    context.beginPath();
    for (const [x, y] of places) context.rect(x, y, SIZE, SIZE);
    context.fill();
    // Colour is not all that tells what fails.
    if ((name === 'bad' || name === 'warn') && scale > 0.3) {
      context.strokeStyle = color('card');
      context.lineWidth = 2;
      context.beginPath();
      for (const [x, y] of places) {
        context.moveTo(x + 3, y + 3);
        context.lineTo(x + SIZE - 3, y + SIZE - 3);
        if (name === 'warn') continue;
        context.moveTo(x + SIZE - 3, y + 3);
        context.lineTo(x + 3, y + SIZE - 3);
      }
      context.stroke();
    }
  }
  context.globalAlpha = 1;

  // Titles keep their size; where they don't fit, they are left out.
  const size = Math.min(13, Math.max(11, 12 / scale));
  if (12 / scale > 30) return lines;
  context.font = `600 ${size}px system-ui, sans-serif`;
  context.textBaseline = 'middle';
  for (const box of boxes) {
    context.fillStyle = color(box.inside ? 'text' : 'quiet');
    const share = (box.width - 2 * EDGE) / context.measureText(box.title).width;
    const kept = Math.floor(box.title.length * share) - 1;
    const title = share < 1 ? `${box.title.slice(0, kept)}…` : box.title;
    context.fillText(title, box.x + EDGE, box.y + HEAD / 2);
  }
  return lines;
}

function highest(scene: Scene, of: 'cpu' | 'memory'): number {
  let most = 0;
  for (const box of scene.boxes)
    for (const dot of box.dots) most = Math.max(most, dot.used?.[of] ?? 0);
  return most;
}

/** Of twelve steps from cold to hot, so that few colours have to be set. */
function heat(dot: Dot, of: 'cpu' | 'memory', most: number): string {
  const step = Math.round(Math.sqrt((dot.used?.[of] ?? 0) / (most || 1)) * 12 || 0);
  return `hsl(${215 - step * 16} 70% ${62 - step}%)`;
}
