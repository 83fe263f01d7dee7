/** Loads the TLS credentials of the client, peer and gateway ports, validates them, and tracks their expiry and that of `--etcd-cert`. */
import type { X509Certificate } from 'node:crypto'
import { chainsTo, isValidAt } from '@leasehold/protocol'
import type { EtcdCredentials } from '../log/etcd/index.js'
import {
  type Authorities,
  Credentials,
  type CredentialsOptions,
  dnsNamesOf,
  type Identity,
  memberMismatch,
  TlsFileError,
  type TlsPaths,
} from '../net/tls/index.js'
import type { Telemetry } from '../ports/index.js'
import { realClock } from './clock.js'
import { checkEtcdCredentials } from './etcd-credentials.js'

/** Registers a cleanup function to run at shutdown. */
export type OnClose = (close: () => Promise<void>) => void

export interface PeerTls extends TlsPaths {
  /** The DNS name, in lowercase, of the certificate that all members share. If omitted, each has its own name. */
  readonly wildcard?: string
}

/** Whether a peer's certificate proves which member it is. A shared one proves only that it is some member. */
export const identifiesMembers = (peerTls: PeerTls | undefined): boolean =>
  peerTls !== undefined && peerTls.wildcard === undefined

interface TlsOptions {
  readonly memberId: string
  readonly tls?: TlsPaths
  readonly peerTls?: PeerTls
  readonly gateway?: { readonly tls: TlsPaths | undefined }
  readonly etcd?: EtcdCredentials
  readonly telemetry: Telemetry
}

/** Members both dial and accept, so their certificates need both usages. */
const PEER_USES = ['server', 'client'] as const

/** Loads the credentials of each port; null for a port without TLS. Throws TlsFileError. */
export async function loadCredentials(
  { memberId, tls, peerTls, gateway, etcd, telemetry }: TlsOptions,
  onClose: OnClose,
) {
  const all: Credentials[] = []
  const gauge = (): void => {
    const { expiryMs, identity, authorities } = all.reduce((first, one) =>
      one.expiryMs < first.expiryMs ? one : first,
    )
    const files = authorities === null ? identity.cert.path : `${identity.cert.path} or ${authorities.file.path}`
    telemetry.gauge('certificate_end_seconds', expiryMs / 1_000, `it in ${files}`)
  }
  const read = async (
    paths: TlsPaths | undefined,
    checks: Pick<CredentialsOptions, 'uses' | 'check' | 'sharesAuthorities'>,
  ) => {
    if (paths === undefined) return null
    const credentials = await Credentials.read({ paths, ...checks, clock: realClock, telemetry, onReload: gauge })
    onClose(async () => credentials.close())
    all.push(credentials)
    gauge()
    return credentials
  }
  const members = await read(peerTls, {
    uses: PEER_USES,
    sharesAuthorities: true,
    check: (own, trusted) => checkMemberCertificate(memberId, own, trusted, peerTls?.wildcard),
  })
  // A certificate file that both ports share gets the same checks, so that both accept a renewal or neither does.
  const sharedChecks = {
    uses: PEER_USES,
    check: (own: Identity) => checkMemberCertificate(memberId, own, members!.authorities, peerTls?.wildcard),
  }
  const readServer = (paths?: TlsPaths) =>
    read(paths, paths?.cert === peerTls?.cert ? sharedChecks : { uses: ['server'] })
  const ports = { members, clients: await readServer(tls), gateways: await readServer(gateway?.tls) }
  if (etcd !== undefined) await checkEtcdCredentials(etcd, realClock.wallMs())
  // The client for etcd reads these files itself. --etcd-ca verifies etcd, and need not have issued this certificate.
  if (etcd?.certFile !== undefined && etcd.keyFile !== undefined)
    await read({ cert: etcd.certFile, key: etcd.keyFile }, { uses: ['client'] })
  return ports
}

/** Throws TlsFileError if the other members would reject this certificate. */
export function checkMemberCertificate(
  memberId: string,
  { cert, chain }: Identity,
  authorities: Authorities | null,
  wildcard?: string,
): void {
  const [own, ...others] = chain
  const mismatch = memberMismatch(dnsNamesOf(own), memberId, wildcard)
  if (mismatch !== null) throw new TlsFileError(`${cert.path}: ${mismatch}`)
  if (authorities === null) return
  const isValid = (one: X509Certificate): boolean => isValidAt(one, realClock.wallMs())
  if (!chainsTo(own, authorities.certificates.filter(isValid), others.filter(isValid))) {
    throw new TlsFileError(
      `${cert.path}: does not chain to a currently valid CA in ${authorities.file.path}, so the other members would reject it`,
    )
  }
}
