// Prints what nats.js gets from a server: client.cjs URL [TOKEN].
// The output has nothing that depends on time. NODE_EXTRA_CA_CERTS names the authority for TLS.
const { connect, headers } = require('@nats-io/transport-node')
const { jetstream, jetstreamManager } = require('@nats-io/jetstream')

const timeout = 30_000
const print = (...values) => console.log(JSON.stringify(values))
const refused = (what, call) =>
  call.then(
    () => Promise.reject(new Error(`${what}: not refused`)),
    (error) => print(what, error.name, error.code),
  )

async function core(nc) {
  const callback = (_, message) => message.respond(message.headers.values('Tag').join('+'))
  nc.subscribe('tags.*', { queue: 'workers', max: 1, callback })
  const tags = headers()
  for (const tag of 'ab') tags.append('Tag', tag)
  print((await nc.request('tags.join', '', { timeout, headers: tags })).string())
  await refused('after the last message', nc.request('tags.join', '', { timeout }))
}

async function consume(js, manager) {
  await manager.streams.add({ name: 'J', subjects: ['j.>'] })
  await manager.consumers.add('J', { durable_name: 'w', ack_policy: 'explicit' })
  print((await manager.consumers.update('J', 'w', { max_deliver: 3 })).config.max_deliver)
  print((await manager.streams.update('J', { max_msgs: 500 })).config.max_msgs)
  const acks = await Promise.all([...'abca'].map((id) => js.publish(`j.${id}`, id, { msgID: id })))
  print(acks.map((ack) => [ack.stream, ack.seq, ack.duplicate]))
  const consumer = await js.consumers.get('J', 'w')
  const first = await consumer.next()
  print(first.subject, first.string(), first.seq, first.info.pending, await first.ackAck({ timeout }))
  for await (const message of await consumer.fetch({ max_messages: 1 })) {
    print('fetched', message.string(), await message.ackAck({ timeout }))
  }
  for await (const message of await consumer.consume()) {
    print('consumed', message.string(), message.info.deliveryCount)
    if (!message.redelivered) message.nak(50)
    else if (await message.ackAck({ timeout })) break
  }

  // The client stalls if it counts the bytes of a pull differently than the server.
  await Promise.all(Array.from({ length: 40 }, () => js.publish('j.many', 'x'.repeat(100))))
  const seen = new Set()
  for await (const message of await consumer.consume({ max_bytes: 1024 })) {
    await message.ackAck({ timeout })
    if (seen.add(message.seq).size === 40) break
  }
  print('by bytes', Math.min(...seen), Math.max(...seen))

  const idle = await consumer.consume({ idle_heartbeat: 500, callback: () => {} })
  let deleted
  for await (const { type } of idle.status()) {
    if (type === 'heartbeat') deleted ??= consumer.delete()
    if (type === 'consumer_deleted') break
  }
  idle.stop()
  print('deleted after a heartbeat', await deleted)
  await refused('no consumer', js.consumers.get('J', 'w'))
}

async function replay(js, manager) {
  const starts = [
    { deliver_policy: 'last', filter_subject: 'j.b' },
    { deliver_policy: 'by_start_sequence', opt_start_seq: 3 },
    { deliver_policy: 'by_start_time', opt_start_time: '2020-01-01T00:00:00Z' },
  ]
  for (const start of starts) {
    const { name } = await manager.consumers.add('J', { ack_policy: 'none', ...start })
    print(start, (await (await js.consumers.get('J', name)).next()).seq)
  }
  const ordered = await js.consumers.get('J')
  for await (const message of await ordered.fetch({ max_messages: 2 })) print('ordered', message.seq)
  print(await manager.streams.deleteMessage('J', 1, false))
  print((await manager.streams.purge('J', { filter: 'j.many', keep: 5 })).purged)
  print((await manager.streams.info('J')).state.messages, await manager.streams.names().next())
  print(await manager.streams.delete('J'))
  await refused('no stream', manager.streams.info('J'))
}

async function main(servers, token) {
  setTimeout(() => process.exit(1), 4 * timeout).unref()
  // Given an IP address, the client would check the certificate for the name localhost.
  const tls = servers.startsWith('tls:') ? { host: new URL(servers).hostname } : undefined
  const nc = await connect({ servers, token, tls, reconnect: false })
  const [js, manager] = [jetstream(nc, { timeout }), await jetstreamManager(nc, { timeout })]
  await core(nc)
  await consume(js, manager)
  await replay(js, manager)
  await nc.close()
  console.log('done')
}

main(...process.argv.slice(2))
