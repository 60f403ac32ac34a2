/** Starts and cancels moves of volumes. */
import { type Schemas, send } from './api';
import type { Action, Values } from './ask.svelte';
import { bytes, count, flags, quoted, span } from './words';

export type Move = Schemas['Page_VolumeMoveRow']['items'][number];

function planLines({ volumes, jobs, estimated_pause_ms, warnings }: Schemas['MovePlan']): string[] {
  return [
    ...volumes.map(
      ({ name, size, files }) =>
        `Volume ${name}: ${bytes(size ?? 0)}, ${count(files ?? 0, 'file')}`,
    ),
    `Jobs: ${jobs.join(', ') || 'none'}`,
    `Pause: ${estimated_pause_ms ? `about ${span(0, estimated_pause_ms)}` : 'none'}`,
    ...warnings.map((warning) => `Warning: ${warning}`),
  ];
}

/** Without `nodes`, which need `read:node`, the new node's name is typed. */
export function startMove(volume: Schemas['VolumeRow'], nodes: string[] = []): Action {
  const { name, node, project, process } = volume;
  const choices = nodes.filter((other) => other !== node);
  const kind = choices.length > 0 ? 'choice' : 'text';
  async function request({ to, bandwidth }: Values, dry_run: boolean) {
    const reply = await send('POST', `/v1/volumes/${encodeURIComponent(name)}/move`, {
      query: { project },
      json: { from: node, to, process, bandwidth: bandwidth || undefined, dry_run },
    });
    return (await reply.json()) as Schemas['MovePlan'];
  }
  return {
    title: `Move ${name} from ${node}`,
    confirm: 'Move',
    text: 'Copies the volume while its jobs run. They stop for the last pass, and start on the new node.',
    needs: 'write:job',
    fields: [
      { name: 'to', label: 'New node', value: choices[0] ?? '', kind, choices, required: true },
      {
        name: 'bandwidth',
        label: 'Bandwidth',
        value: '',
        hint: 'bytes a second, for example 20Mi; empty: no limit',
      },
    ],
    command: ({ to, bandwidth }) =>
      `orch volume move ${quoted(name)}${flags({ project, node, to, bandwidth })}`,
    dryRun: async (values) => planLines(await request(values, true)),
    run: async (values) => `${name} is moving to ${(await request(values, false)).to}`,
  };
}

export function cancelMove({ id, project, from, volumes: [name = ''] }: Move): Action {
  return {
    title: `Cancel the move of ${name} from ${from}`,
    confirm: 'Cancel move',
    text: `Its jobs run on ${from}, and the incomplete copy is removed.`,
    needs: 'write:job',
    command: () => `orch volume move ${quoted(name)}${flags({ project, node: from })} --cancel`,
    run: async () => {
      const reply = await send('POST', `/v1/volume-moves/${id}/cancel`, { query: { project } });
      return ((await reply.json()) as Move).message;
    },
  };
}
