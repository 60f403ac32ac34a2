<script lang="ts">
  import { join } from '../lib/access';
  import { type Schemas, get, message } from '../lib/api';
  import { now } from '../lib/now.svelte';
  import { list } from '../lib/rest.svelte';
  import { session } from '../lib/session.svelte';
  import { age, clock, jobName, jobPath, localTimes, round, until } from '../lib/words';
  import ActionButton from '../parts/ActionButton.svelte';
  import Heading from '../parts/Heading.svelte';
  import State from '../parts/State.svelte';
  import Places from '../parts/Places.svelte';
  import Table from '../parts/Table.svelte';

  type ProxyRow = Schemas['ProxyRow'];
  type Route = Schemas['RouteRow'];
  type Certificate = Schemas['CertificateRow'] & { key: string };

  /** Proxies report at this interval, outside the state that live views follow. */
  const POLL_MS = 5_000;

  let proxies = $state.raw<ProxyRow[]>();
  let lost = $state.raw<string[]>([]);
  let routes = $state.raw<Route[]>();
  let certificates = $state.raw<Certificate[]>();
  let problem = $state('');

  const service = (row: Route) => `${jobName(row)}:${row.port}`;
  const openPorts = (row: ProxyRow) =>
    row.ports.flatMap((port) => (port.problem ? [] : [port.port])).join(', ');

  $effect(() => {
    const stop = new AbortController();
    let timer: ReturnType<typeof setTimeout> | undefined;
    const read = async (): Promise<void> => {
      try {
        if (session.may('read:job')) {
          routes = await list<Route>('/v1/routes', { project: session.project }, stop.signal);
        }
        if (session.may('read:proxy')) {
          ({ items: proxies, lost = [] } = await get<Schemas['ProxyList']>(
            '/v1/proxies',
            {},
            stop.signal,
          ));
          const rows = await list<Schemas['CertificateRow']>('/v1/certificates', {}, stop.signal);
          certificates = rows.map((row, at) => ({ ...row, key: String(at) }));
        }
        problem = '';
      } catch (error) {
        if (!stop.signal.aborted) problem = message(error);
      }
      if (!stop.signal.aborted) timer = setTimeout(() => void read(), POLL_MS);
    };
    void read();
    return () => {
      clearTimeout(timer);
      stop.abort();
    };
  });
</script>

<div class="stack">
  <Heading title="Proxies" about="How traffic from outside reaches services.">
    {#if session.who?.secure}<ActionButton action={join('proxy')} />{/if}
  </Heading>
  {#if problem}<p class="callout bad" role="alert">{problem}</p>{/if}
  {#each lost as name (name)}
    <p class="callout bad">{name} is lost. If it is gone, run: <code>orch proxy rm {name}</code></p>
  {/each}
  {#if proxies}
    <Table
      label="Proxies"
      rows={proxies}
      id={(row: ProxyRow) => row.name}
      empty="No proxies yet. Print the command for one with: orch token join --role proxy"
      columns={[
        { title: 'Proxy', value: (row) => row.name },
        { title: 'Address', value: (row) => row.address, wide: true },
        { title: 'Services', value: (row) => row.services, number: true, wide: true },
        { title: 'Clients', value: (row) => row.connections, number: true },
        { title: 'Requests/s', value: (row) => row.requests, number: true },
        { title: 'Ports', wide: true },
        { title: 'Up', value: (row) => row.started_at, wide: true },
      ]}
    >
      {#snippet cells(row: ProxyRow)}
        <td>{row.name}</td>
        <td class="wide">{row.address}</td>
        <td class="number wide">{row.services}</td>
        <td class="number">{row.connections}</td>
        <td class="number">{round(row.requests, 1)}</td>
        <td class="wide" title={openPorts(row)}>{openPorts(row)}</td>
        <td class="wide">{age(now.ms, row.started_at)}</td>
      {/snippet}
    </Table>
    {#each proxies as row (row.name)}
      {#each row.ports.filter((port) => port.problem) as port (port)}
        <p class="callout bad">{row.name}, port {port.port} ({port.what}): {port.problem}</p>
      {/each}
    {/each}
  {/if}
  {#if routes}
    <h2>Routes</h2>
    <Table
      label="Routes"
      rows={routes}
      id={service}
      order="routes"
      empty="No job exposes a port. See: orch help load-balancer"
      columns={[
        { title: 'Service', value: service },
        { title: 'Route', value: (row) => row.places.join() },
        { title: 'Ready', value: (row) => row.ready, number: true },
        { title: 'Mode', value: (row) => row.mode, wide: true },
        { title: 'Rules', wide: true },
        { title: 'Groups', wide: true },
      ]}
    >
      {#snippet cells(row: Route)}
        <td><a href={jobPath(row)}>{service(row)}</a></td>
        <td title={row.places.join(', ')}><Places places={row.places} urls={row.urls} /></td>
        <td class={['number', { bad: row.ready === 0 }]}>{row.ready}</td>
        <td class="wide">{row.mode}</td>
        <td class="wide" title={row.rules.join(', ')}>{row.rules.join(', ')}</td>
        <td class="wide">{row.groups.join(', ')}</td>
      {/snippet}
    </Table>
    {#each routes.filter((row) => row.problems.length) as row (service(row))}
      <p class="callout bad">{service(row)}: {row.problems.join('; ')}</p>
    {/each}
  {/if}
  {#if certificates}
    <h2>Certificates</h2>
    <Table
      label="Certificates"
      rows={certificates}
      id={(row: Certificate) => row.key}
      order="certificates"
      empty="No certificates. Add one with: orch certificate add"
      columns={[
        { title: 'Hosts', value: (row) => row.hosts.join() },
        { title: 'Origin', value: (row) => row.origin, wide: true },
        { title: 'Issuer', value: (row) => row.issuer ?? '', wide: true },
        { title: 'Expires', value: (row) => row.valid_until ?? '' },
      ]}
    >
      {#snippet cells(row: Certificate)}
        <td title={row.hosts.join(', ')}>{row.hosts.join(', ')}</td>
        <td class="wide">{row.origin}</td>
        <td class="wide" title={row.issuer}>{row.issuer ?? ''}</td>
        <td title={row.valid_until && clock(row.valid_until, now.ms)}>
          {#if !row.valid_until}
            <State word="pending" text="not issued" />
          {:else if Date.parse(row.valid_until) <= now.ms}
            <State word="failed" text="expired" />
          {:else}
            {until(now.ms, row.valid_until)}
          {/if}
        </td>
      {/snippet}
    </Table>
    {#each certificates.filter((row) => row.problem) as row (row.key)}
      <p class="callout bad">
        {row.hosts[0]}: {localTimes(row.problem)}
        {#if row.again_at}(next attempt {until(now.ms, row.again_at)}){/if}
      </p>
    {/each}
  {/if}
</div>
