// Makes the README's pictures: node pictures.mjs ORCH [MINUTES]. Starts orch dev with a shop under changing
// load, in which one job is deployed and crashes for a while. Charts fill for MINUTES [default: 10].
import { execFileSync, spawn } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { get } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { chromium } from 'playwright-core';

const [orch = 'orch', minutes = '10'] = process.argv.slice(2);
const api = '127.0.0.1:7480';
const proxyPort = '7482';
const pictures = fileURLToPath(new URL('../pictures/', import.meta.url));
const home = mkdtempSync(join(tmpdir(), 'orch-pictures-'));
const outage = join(home, 'outage');

/** Serves requests and metrics, keeps connections to other services, and crashes while a file exists. */
const TALK = `
import http.server, json, math, os, random, socket, threading, time, urllib.request
kept, orders = [], 0
class Shop(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        global orders
        status, body = 200, "# TYPE orders_total counter\\norders_total %d\\n" % orders
        if self.path != "/metrics":
            orders += 1
            sum(range(200000))
            time.sleep(random.expovariate(50))
            status = 500 if random.random() < (0.3 if os.path.exists("${outage}") else 0.01) else 200
        self.send_response(status)
        self.send_header("Content-Type", "text/plain")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())
here = http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT_HTTP"])), Shop)
threading.Thread(target=here.serve_forever, daemon=True).start()
for service in os.environ["TO"].split():
    url = "http://${api}/v1/jobs/" + service + "/endpoints?project=shop"
    found = []
    while not found:
        time.sleep(1)
        found = json.load(urllib.request.urlopen(url))["endpoints"]
    for endpoint in found:
        host, port = endpoint["address"].rsplit(":", 1)
        kept.append(socket.create_connection((host, int(port))))
while True:
    cache = b"x" * int((6 + 4 * math.sin(time.time() / 50)) * 2**20)
    time.sleep(random.uniform(15, 30))
    if os.environ["NAME"] == "payment" and os.path.exists("${outage}"):
        raise ConnectionError("the card gateway refused the connection")
`;
const script = join(home, 'talk.py');
writeFileSync(script, TALK);
const EXPOSED = ['web', 'payment'];
const shop = [
  ['database', 2, ''],
  ['index', 3, ''],
  ['cart', 6, 'database'],
  ['search', 8, 'index'],
  ['payment', 2, 'database'],
  ['web', 12, 'cart search'],
  ['mobile', 5, 'cart search'],
].map(([job, replicas, to]) => ({
  job,
  project: 'shop',
  replicas,
  command: ['python3', script],
  ports: { http: 'auto' },
  environment: { NAME: job, TO: to },
  resources: { cpu: 0.03, memory: '64Mi' },
  restart: { attempts: 20, delay: '1s' },
  ...(EXPOSED.includes(job) && {
    metrics: 'http',
    expose: { http: { host: `${job}.shop.example` } },
  }),
}));

/** Sends requests through the proxy, in waves, for a share of the whole time. */
async function load(share) {
  const end = Date.now() + share * Number(minutes) * 60_000;
  while (Date.now() < end) {
    for (const job of EXPOSED) {
      const request = {
        host: '127.0.0.1',
        port: proxyPort,
        headers: { host: `${job}.shop.example` },
      };
      get(request, (reply) => reply.resume()).on('error', () => undefined);
    }
    await sleep(1000 / (9 + 4 * Math.sin(Date.now() / 45_000) + 2 * Math.sin(Date.now() / 13_000)));
  }
}

const proxy = ['--proxy', '--proxy-http-port', proxyPort, '--proxy-https-port', '0'];
const server = spawn(
  orch,
  ['dev', '--runtime', 'process', ...proxy, '--api-addr', api, '--rpc-addr', '127.0.0.1:7481'],
  {
    stdio: ['ignore', 'ignore', 'inherit'],
    env: { ...process.env, TMPDIR: home },
  },
);
const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM ?? '/usr/bin/chromium',
});
try {
  const env = { ...process.env, ORCH_ADDR: `http://${api}` };
  while (!(await fetch(`http://${api}/readyz`).catch(() => undefined))?.ok) await sleep(200);
  const run = (job) => {
    const file = join(home, `${job.job}.json`);
    writeFileSync(file, JSON.stringify(job));
    execFileSync(orch, ['run', '--detach', file], { env, stdio: 'inherit' });
  };
  shop.forEach(run);
  // The start stays out of the charts.
  await sleep(20_000);
  const from = new Date().toISOString();
  await load(0.35);
  const payment = shop.find(({ job }) => job === 'payment');
  run({ ...payment, environment: { ...payment.environment, RELEASE: '2' } });
  await load(0.3);
  writeFileSync(outage, '');
  await load(0.2);
  rmSync(outage);
  await load(0.15);
  const range = new URLSearchParams({ from, to: new Date().toISOString() });
  mkdirSync(pictures, { recursive: true });
  const page = await browser.newPage({ viewport: { width: 1360, height: 860 } });
  for (const [name, path] of [
    ['overview', '/'],
    ['job', '/ui/jobs/shop/payment/usage'],
  ]) {
    await page.goto(`http://${api}${path}?${range}`);
    await sleep(5000);
    await page.screenshot({ path: join(pictures, `${name}.png`) });
  }
  await page.emulateMedia({ colorScheme: 'dark' });
  await page.goto(`http://${api}/ui/map?show=table`);
  // Connections are measured every 15 seconds.
  await page.getByRole('row').nth(8).waitFor({ timeout: 120_000 });
  await page.getByRole('button', { name: 'As a map' }).click();
  await sleep(500);
  await page.screenshot({ path: join(pictures, 'map.png') });
} finally {
  await browser.close();
  server.kill('SIGINT');
  await new Promise((done) => server.on('exit', done));
  rmSync(home, { recursive: true });
}
