/** `leasehold watch`: the stream of changes as lines, resumable from the cursor that each line carries. */

import { clientFlags, connect } from '../clientflags.js'
import { CliError, command, EXIT } from '../command.js'
import { type EventBody, eventLine } from '../events.js'
import type { HttpClient } from '../http.js'
import { refusal } from '../problem.js'

export const watch = command({
  name: 'watch',
  also: 'lease watch',
  summary: 'follow the changes of leases, quotas and pools as they happen',
  operands: [{ name: 'NAME', format: 'name', optional: true }],
  flags: {
    prefix: { type: 'string', format: 'prefix', value: 'PREFIX', help: 'without NAME: only names that begin so' },
    after: { type: 'string', value: 'CURSOR', help: 'start after this change (default: with the next one)' },
    count: { type: 'integer', min: 1, value: 'N', help: 'end after so many changes' },
    ...clientFlags,
  },
  notes: [
    'Without NAME it is the changes of all names.',
    'With --json each line is one change: {"cursor":...,"event":{...}}.',
  ],
  async run({ settings, operands: [name = ''], io }) {
    const query = new URLSearchParams()
    const prefix = name === '' ? settings.prefix : name
    if (prefix !== undefined) query.set('prefix', prefix)
    if (settings.after !== undefined) query.set('after', settings.after)
    let cursor = settings.after
    let seen = 0
    for await (const message of following(connect(settings, io), query, io.signal)) {
      if (message.id !== '') cursor = message.id
      // The stream begins with a bare cursor; one that cannot go on ends with why.
      if (message.data === '') continue
      if (message.event === 'end') throw refusal(JSON.parse(message.data), resume(cursor))
      const event = JSON.parse(message.data) as EventBody
      if (name !== '' && event.name !== name) continue
      io.out(settings.json ? `${JSON.stringify({ cursor, event })}\n` : eventLine(event))
      seen += 1
      if (seen === settings.count) return EXIT.done
    }
    if (io.signal.aborted) return EXIT.done
    throw new CliError(EXIT.unavailable, `the server ended the stream${resume(cursor)}`)
  },
})

function resume(cursor: string | undefined): string {
  return cursor === undefined ? '' : `; go on with --after ${cursor}`
}

/** A stream that ends with its credential is taken up where it was: the file may hold the next one. Where it does not, that is its end. */
async function* following(http: HttpClient, query: URLSearchParams, signal: AbortSignal): AsyncGenerator<Message> {
  let end: Message | null = null
  do {
    try {
      for await (const message of messages(
        http.lines(`/v1/watch?${query}`, { accept: 'text/event-stream, application/json' }),
      )) {
        if (message.id !== '') query.set('after', message.id)
        end = message.event === 'end' && JSON.parse(message.data).code === 'UNAUTHENTICATED' ? message : null
        if (end === null) yield message
      }
    } catch (error) {
      if (end === null) throw error
      return yield end
    }
  } while (end !== null && !signal.aborted)
}

interface Message {
  id: string
  event: string
  data: string
}

/** Server-sent events (WHATWG HTML, section 9.2): fields until an empty line; comments begin with a colon. */
async function* messages(lines: AsyncIterable<string>): AsyncGenerator<Message> {
  let message: Message = { id: '', event: 'message', data: '' }
  for await (const line of lines) {
    if (line === '') {
      yield message
      message = { id: '', event: 'message', data: '' }
      continue
    }
    const colon = line.indexOf(':')
    const field = colon < 0 ? line : line.slice(0, colon)
    const value = colon < 0 ? '' : line.slice(colon + 1).replace(/^ /, '')
    if (field === 'data') message.data += message.data === '' ? value : `\n${value}`
    else if (field === 'id') message.id = value
    else if (field === 'event') message.event = value
  }
}
