/**
 * Definition of `leasehold run NAME -- CMD`. The implementation is in `run/`, which is loaded only for this command.
 */

import { parseDuration } from '@leasehold/protocol'
import { acquireFlags, clientFlags, defaultName } from '../flags/client.js'
import { command } from '../framework/command.js'
import { parseWait } from '../framework/value-parsers.js'

export const run = command({
  name: 'run',
  summary: 'run a command while holding a lease',
  operands: [{ name: 'NAME', format: 'name' }],
  takesCommand: true,
  longRunning: true,
  flags: {
    ...acquireFlags,
    'at-least': {
      type: 'string',
      format: 'ttl',
      help: 'keep the lease for at least this long, even if the command exits sooner',
    },
    'skip-held': { type: 'boolean', help: 'if the lease is already held, exit 0 silently without running the command' },
    url: clientFlags.url,
    client: clientFlags.client,
    'credential-file': clientFlags['credential-file'],
    ca: clientFlags.ca,
    cert: clientFlags.cert,
    'cert-key': clientFlags['cert-key'],
    'tls-server-name': clientFlags['tls-server-name'],
  },
  notes: [
    'The command gets LEASEHOLD_TOKEN, LEASEHOLD_SLOT, LEASEHOLD_SLOTS, LEASEHOLD_NAME, LEASEHOLD_HOLDER and LEASEHOLD_URL.',
    'The lease is renewed while the command runs, and signals are forwarded to the command.',
    'If renewals fail, its process tree gets SIGTERM with a quarter of the TTL left, and SIGKILL with a tenth left.',
    "Exits with the command's exit code, or by the same signal ($? is 128 + n).",
    '--at-least raises a shorter --ttl, and does not delay the exit. Under nohup, both processes survive the terminal.',
    'Other exit codes: 75 not acquired, 76 lease lost, 77 not authorized, 126 not executable, 127 not found.',
  ],
  async run({ settings, operands: [name = ''], rest, io }) {
    const { hold } = await import('../run/hold.js')
    const atLeastMs = settings['at-least'] === undefined ? 0 : parseDuration(settings['at-least'], 'at-least')
    return hold({
      name,
      ttlMs: Math.max(parseDuration(settings.ttl, 'ttl'), atLeastMs),
      waitMs: parseWait(settings.wait),
      atLeastMs,
      skipHeld: settings['skip-held'],
      holder: settings.holder ?? defaultName(),
      priority: settings.priority,
      slots: settings.slots,
      url: settings.url,
      client: settings.client ?? defaultName(),
      credentialFile: settings['credential-file'],
      tls: { ca: settings.ca, cert: settings.cert, key: settings['cert-key'], servername: settings['tls-server-name'] },
      command: rest,
      io,
    })
  },
})
