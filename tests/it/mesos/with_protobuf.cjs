// A framework that speaks only protobuf, by Mesos' own definitions in the package mesos-framework.
// `clients.rs` describes its arguments and files.
const fs = require("node:fs");
const http = require("node:http");

const { Call, Event } = require("mesos-framework").Mesos.getMesos().scheduler;
const { TaskState, TaskStatus } = require("mesos-framework").Mesos.getMesos();
const TYPE = "application/x-protobuf";
const masters = process.argv[2].split(",");
const record = (event) => fs.appendFileSync("events", `${JSON.stringify(event)}\n`);
const [waiting, scripts] = [[], new Map()];
let [id, attempts, streamId] = [process.argv[3] ? { value: process.argv[3] } : null, 0, null];

function call(type, fields, onResponse = (response) => response.resume()) {
  const headers = { "Content-Type": TYPE, Accept: TYPE };
  if (streamId) headers["Mesos-Stream-Id"] = streamId;
  const url = `http://${masters[attempts % masters.length]}/api/v1/scheduler`;
  const body = new Call({ framework_id: id, type, [type.toLowerCase()]: fields }).toBuffer();
  const request = http.request(url, { method: "POST", headers, agent: false }, onResponse);
  return request.on("error", console.error).end(body);
}

function answer(offer) {
  const task_infos = waiting.splice(0).map((name) => ({
    name,
    task_id: { value: name },
    agent_id: offer.agent_id,
    command: { value: scripts.get(name) },
    resources: [{ name: "cpus", type: "SCALAR", scalar: { value: 0.1 } }],
  }));
  const operations = [{ type: "LAUNCH", launch: { task_infos } }];
  call("ACCEPT", { offer_ids: [offer.id], operations, filters: { refuse_seconds: 0.5 } });
}

function handle({ subscribed, offers, update }) {
  if (subscribed) record({ framework: (id = subscribed.framework_id).value });
  offers?.offers.forEach(answer);
  if (!update) return;
  const { task_id, agent_id, uuid, reason, message } = update.status;
  const state = Object.keys(TaskState).find((name) => TaskState[name] === update.status.state);
  if (reason === TaskStatus.Reason.REASON_INVALID_OFFERS) waiting.push(task_id.value);
  else record({ name: task_id.value, status: { task_id, state, message } });
  if (uuid) call("ACKNOWLEDGE", { task_id, agent_id, uuid });
}

function subscribe() {
  const framework_info = { id, user: "root", name: "protobuf", failover_timeout: 600 };
  call("SUBSCRIBE", { framework_info }, (response) => {
    let rest = Buffer.alloc(0);
    streamId = response.headers["mesos-stream-id"];
    response.on("error", console.error).on("data", (chunk) => {
      rest = Buffer.concat([rest, chunk]);
      while (response.statusCode === 200 && rest.includes("\n")) {
        const start = rest.indexOf("\n") + 1;
        const end = start + Number(rest.subarray(0, start));
        if (end > rest.length) return;
        handle(Event.decode(rest.subarray(start, end)));
        rest = rest.subarray(end);
      }
    });
  }).on("close", () => {
    [streamId, attempts] = [null, attempts + 1];
    setTimeout(subscribe, 200);
  });
}

subscribe();
setInterval(() => {
  for (const file of fs.readdirSync(".").filter((file) => streamId && file.endsWith(".order"))) {
    const { kill, name, script } = JSON.parse(fs.readFileSync(file));
    fs.unlinkSync(file);
    if (kill) {
      call("KILL", { task_id: kill.task_id });
    } else {
      scripts.set(name, script);
      waiting.push(name);
    }
  }
}, 200);
setTimeout(() => process.exit(1), 600_000);
