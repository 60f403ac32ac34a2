// A framework on mesos-framework, with the library's own handlers of offers and updates.
// `clients.rs` describes its arguments and files.
const fs = require("node:fs");
const { IncomingMessage } = require("node:http");
const { Mesos, Scheduler } = require("mesos-framework");

const { CommandInfo } = Mesos.getMesos();
const masters = process.argv[2].split(",");
const record = (event) => fs.appendFileSync("events", `${JSON.stringify(event)}\n`);

// The library needs each record in an event of its own. Node.js 26 joins the chunks that arrive
// together, from any master, so they are split again.
const { emit } = IncomingMessage.prototype;
IncomingMessage.prototype.emit = function (name, data, ...more) {
  if (name !== "data") return emit.call(this, name, data, ...more);
  const records = String(data).split(/(?<=\})(?=\d+\n)/);
  return records.map((one) => emit.call(this, name, one)).some(Boolean);
};

fs.mkdirSync("logs", { recursive: true });
const scheduler = new Scheduler({ frameworkName: "mesos-framework", restartStates: ["TASK_LOST"] });
scheduler.frameworkId = process.argv[3] || null;
scheduler.on("error", (error) => console.error(error));
scheduler.on("subscribed", ({ frameworkId }) => record({ framework: frameworkId }));
scheduler.on("update", ({ status }) => {
  const name = status.task_id.value.split(".")[1];
  if (status.reason !== "REASON_INVALID_OFFERS") record({ name, status });
});

// The library knows only one master.
let attempts = 0;
function subscribeAtNextServer() {
  const [masterUrl, port] = masters[attempts++ % masters.length].split(":");
  Object.assign(scheduler.options, { masterUrl, port });
  scheduler.mesosStreamId = null;
  scheduler.generateRequestTemplate();
  scheduler.subscribe();
}

subscribeAtNextServer();
setInterval(() => {
  if (scheduler.httpRequest.destroyed) subscribeAtNextServer();
  if (!scheduler.mesosStreamId || !scheduler.frameworkId) return;
  for (const file of fs.readdirSync(".").filter((file) => file.endsWith(".order"))) {
    const { kill, name, script } = JSON.parse(fs.readFileSync(file));
    fs.unlinkSync(file);
    if (kill) {
      scheduler.kill(kill.task_id.value, kill.agent_id.value);
    } else {
      const resources = { cpus: 0.1, mem: 32, disk: 0, ports: 1 };
      const commandInfo = new CommandInfo({ value: script });
      scheduler.pendingTasks.push({ name, resources, commandInfo });
    }
  }
  // It declines with the default filter of 5 seconds.
  if (scheduler.pendingTasks.length > 0) scheduler.revive();
}, 200);
setTimeout(() => process.exit(1), 600_000);
