/** `leasehold run NAME -- CMD`: what it takes and promises. What it does is in hold.ts, which no other command loads. */

import { clientFlags, whoami, wishFlags } from '../flags/client.js'
import { command } from '../framework/command.js'
import { readDuration } from '../framework/value-parsers.js'

export const run = command({
  name: 'run',
  summary: 'hold a lease around a command',
  operands: [{ name: 'NAME', format: 'name' }],
  takesCommand: true,
  longRunning: true,
  flags: {
    ...wishFlags,
    'at-least': {
      type: 'string',
      format: 'ttl',
      value: 'DURATION',
      help: 'nobody else gets it before so long has passed, also where the command ends earlier',
    },
    'skip-held': { type: 'boolean', help: 'where somebody else has it, exit with 0 and say nothing' },
    url: clientFlags.url,
    client: clientFlags.client,
    'credential-file': clientFlags['credential-file'],
    ca: clientFlags.ca,
    cert: clientFlags.cert,
    'cert-key': clientFlags['cert-key'],
  },
  notes: [
    'The command finds LEASEHOLD_TOKEN, LEASEHOLD_NAME, LEASEHOLD_HOLDER and LEASEHOLD_URL in its environment.',
    'The lease is renewed while the command lives. When renewals fail, all that it started is told to end (TERM) with a',
    'quarter of the ttl left, and killed at a tenth. Signals are passed on.',
    "Exits with the command's own code, or of the same signal ($? is 128 + n); 75: not acquired, 76: lost, 77: not allowed, 126 and 127: cannot be run.",
  ],
  async run({ settings, operands: [name = ''], rest, io }) {
    const { hold } = await import('../run/hold.js')
    const atLeastMs = settings['at-least'] === undefined ? 0 : readDuration(settings['at-least'], 'at-least')
    return hold({
      name,
      ttlMs: Math.max(readDuration(settings.ttl, 'ttl'), atLeastMs),
      waitMs: readDuration(settings.wait, 'wait'),
      atLeastMs,
      skipHeld: settings['skip-held'],
      holder: settings.holder ?? whoami(),
      priority: settings.priority,
      url: settings.url,
      client: settings.client ?? whoami(),
      credentialFile: settings['credential-file'],
      tls: { ca: settings.ca, cert: settings.cert, key: settings['cert-key'] },
      command: rest,
      io,
    })
  },
})
