/** Flags shared by all commands that call a server, and the HTTP client built from them. */
import { hostname, userInfo } from 'node:os'
import { LIMITS, parseDuration } from '@leasehold/protocol'
import { credentialReader } from '../api/credential.js'
import { HttpClient } from '../api/http-client.js'
import type { Io, Settings } from '../framework/command.js'
import { parseUrls } from '../framework/value-parsers.js'
import { fileFlag } from './tls.js'

export const DEFAULT_URL = 'http://127.0.0.1:7420'

export const clientFlags = {
  url: {
    type: 'string',
    format: 'urls',
    value: 'URL',
    env: 'LEASEHOLD_URL',
    default: DEFAULT_URL,
    help: 'server URL, or comma-separated URLs of members of one cluster',
  },
  client: {
    type: 'string',
    format: 'name',
    value: 'NAME',
    env: 'LEASEHOLD_CLIENT',
    help: 'client name recorded in the history while authentication is disabled (default: user@host)',
  },
  'credential-file': fileFlag(
    'LEASEHOLD_CREDENTIAL_FILE',
    'file with the API key or JWT to authenticate with (default: the value of LEASEHOLD_CREDENTIAL)',
  ),
  ca: fileFlag('LEASEHOLD_CA', "CA certificates that verify an https:// server (default: Node's built-in CAs)"),
  cert: fileFlag('LEASEHOLD_CERT', 'client certificate, for a server that requests one'),
  'cert-key': fileFlag('LEASEHOLD_CERT_KEY', 'private key for --cert'),
  'tls-server-name': {
    type: 'string',
    format: 'serverName',
    value: 'NAME',
    env: 'LEASEHOLD_TLS_SERVER_NAME',
    help: "DNS name that the server's certificate must cover (default: the host of the URL)",
  },
  timeout: {
    type: 'string',
    format: 'duration',
    default: '10s',
    help: 'how long to wait for a response, in addition to any --wait',
  },
  json: { type: 'boolean', help: "print the server's response as JSON" },
} as const

/** Flags of the commands that acquire a lease. */
export const acquireFlags = {
  ttl: {
    type: 'string',
    format: 'ttl',
    default: '10s',
    help: 'the lease expires unless it is renewed within this time',
  },
  wait: {
    type: 'string',
    format: 'wait',
    default: '0ms',
    help: 'how long to wait in the queue if the lease is held: up to 1h, or forever',
  },
  holder: {
    type: 'string',
    format: 'name',
    value: 'HOLDER',
    env: 'LEASEHOLD_HOLDER',
    help: 'name of the holder (default: user@host)',
  },
  priority: {
    type: 'integer',
    min: -1_000,
    max: 1_000,
    default: 0,
    help: 'queue priority; higher values are served first',
  },
  slots: {
    type: 'integer',
    min: 1,
    max: LIMITS.slotsMax,
    default: 1,
    help: 'maximum number of holders, including this one',
  },
} as const

export function connect(settings: Settings<typeof clientFlags>, io: Io, { keepAlive = false } = {}): HttpClient {
  return new HttpClient({
    keepAlive,
    urls: parseUrls(settings.url),
    clientName: settings.client ?? defaultName(),
    timeoutMs: parseDuration(settings.timeout, 'timeout'),
    signal: io.signal,
    credential: credentialReader(settings['credential-file'], io.env),
    tls: { ca: settings.ca, cert: settings.cert, key: settings['cert-key'], servername: settings['tls-server-name'] },
  })
}

/** `user@host`, sanitized and truncated to be a valid name. */
export function defaultName(): string {
  let user = 'somebody'
  try {
    user = userInfo().username
  } catch {
    // The uid has no passwd entry, as in many containers. The host name is enough.
  }
  const name = `${user}@${hostname()}`.replaceAll(/[^A-Za-z0-9._:@-]/g, '-')
  return name.slice(0, LIMITS.nameBytesMax)
}
