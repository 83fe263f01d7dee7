/** `leasehold quota subscribe`: starts a key's first month under a plan. */

import type { Body } from '../../api/bodies.js'
import { idempotent } from '../../api/http-client.js'
import { clientFlags, connect } from '../../flags/client.js'
import { command } from '../../framework/command.js'
import { formatPairs, formatTime, jsonLine, keyText } from '../../io/output.js'
import { keyPath } from './format.js'

export const subscribe = command({
  name: 'quota subscribe',
  summary: "end a key's current month now, and start one under a plan, anchored on today",
  operands: [
    { name: 'NAME', format: 'name' },
    { name: 'KEY', format: 'quotaKey' },
  ],
  flags: {
    plan: { type: 'string', format: 'name', value: 'PLAN', help: 'plan of the new month' },
    'no-plan': { type: 'boolean', help: "use the quota's default limits instead" },
    'idempotency-key': {
      type: 'string',
      format: 'idempotencyKey',
      value: 'ID',
      help: "identifies this subscription, such as the payment's ID",
    },
    ...clientFlags,
  },
  validate: ({ plan, 'no-plan': noPlan }) =>
    (plan === undefined) === !noPlan ? ['give either --plan or --no-plan'] : [],
  notes: [
    'The ended month stays in "quota usage". The command needs quota:assign.',
    'Subscribing again to the same plan within its first month changes nothing, unless you pass a new --idempotency-key.',
  ],
  async run({ settings, operands: [name = '', key = ''], io }) {
    const { plan = null, 'idempotency-key': id } = settings
    // The cluster recognizes a repeat without an ID. A random one would make each run a new subscription.
    const query = { method: 'POST', path: keyPath(name, key, '/subscribe'), body: { plan }, repeatable: true } as const
    const response = await connect(settings, io).request<Body<'Subscribed'>>(
      id === undefined ? query : idempotent(query, id),
    )
    if (settings.json) return io.out(jsonLine(response))
    const { anchor, startMs, endMs, replayed } = response.body
    const fields: [string, string][] = [
      ['plan', plan ?? '-'],
      ['anchor', `day ${anchor}`],
      ['month', `${formatTime(startMs)} to ${formatTime(endMs)}`],
    ]
    const outcome = replayed ? `already subscribed ${keyText(key)}; nothing was changed` : `subscribed ${keyText(key)}`
    io.out(`${outcome}\n${formatPairs(fields, io.color)}`)
  },
})
