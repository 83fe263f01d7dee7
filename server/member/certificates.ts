/** How the ports of a member speak TLS: with which files, and what a member's certificate has to say. */
import { type Sockets, tlsSockets } from '../peers/index.js'
import type { Telemetry } from '../ports/index.js'
import {
  type Authorities,
  ClientPort,
  Credentials,
  dnsNamesOf,
  type Identity,
  namesMember,
  restsOn,
  TlsFault,
  type TlsPaths,
} from '../tls/index.js'
import { realClock } from './clock.js'

/** Told how the files are let go of. */
export type Closing = (close: () => Promise<void>) => void

/** Null where clients come in without TLS. Throws TlsFault. */
export async function clientPort(
  paths: TlsPaths | undefined,
  telemetry: Telemetry,
  closing: Closing,
): Promise<ClientPort | null> {
  if (paths === undefined) return null
  const credentials = await Credentials.read({ paths, uses: ['server'], clock: realClock, telemetry })
  closing(async () => credentials.close())
  return new ClientPort(credentials, realClock)
}

/** Null where members come in without TLS. Throws TlsFault. */
export async function peerSockets(
  paths: TlsPaths | undefined,
  memberId: string,
  telemetry: Telemetry,
  closing: Closing,
): Promise<Sockets | null> {
  if (paths === undefined) return null
  const check = (identity: Identity, authorities: Authorities | null) => checkMember(memberId, identity, authorities)
  // Both: each of two members dials the other.
  const uses = ['server', 'client'] as const
  const credentials = await Credentials.read({ paths, uses, check, clock: realClock, telemetry })
  closing(async () => credentials.close())
  return tlsSockets(credentials, realClock)
}

/** Throws TlsFault for what the other members would refuse. */
export function checkMember(memberId: string, { cert, chain }: Identity, authorities: Authorities | null): void {
  const [own, ...others] = chain
  const names = dnsNamesOf(own)
  if (!namesMember(names, memberId)) {
    const wish = `it needs a DNS name (subject alternative name) that is ${memberId}, or begins with "${memberId}."`
    throw new TlsFault(`${cert.path}: names ${names.join(', ') || 'nobody'}, and not this member, ${memberId}: ${wish}`)
  }
  if (authorities !== null && !restsOn(own, authorities.certificates, others)) {
    throw new TlsFault(
      `${cert.path}: is of no authority in ${authorities.file.path}, so the other members would refuse it`,
    )
  }
}
