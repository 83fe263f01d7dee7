/** A standard gRPC client of the rate limit service, built from Envoy's published definitions. */
import { existsSync, readFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { Client, credentials, Metadata, status } from '@grpc/grpc-js'
import { loadFileDescriptorSetFromBuffer, type MessageTypeDefinition, type ServiceDefinition } from '@grpc/proto-loader'
import type { Test } from '#tap'
import { HANG_MS } from '../../../support/until.js'

const FILE = join(homedir(), '.cache/leasehold-envoy-protos/rls.binpb')
const definitions = existsSync(FILE)
  ? loadFileDescriptorSetFromBuffer(readFileSync(FILE), { enums: String, longs: Number, defaults: true })
  : null

export const NEEDS_PROTOS = {
  skip: definitions === null && "needs Envoy's protocol definitions: run scripts/install-test-tools.sh",
}

export interface Status {
  readonly code: string
  readonly current_limit: { readonly requests_per_unit: number; readonly unit: string } | null
  readonly limit_remaining: number
  readonly duration_until_reset: { readonly seconds: number } | null
}

interface Response {
  readonly overall_code: string
  readonly statuses: Status[]
  readonly response_headers_to_add: { key: string; value: string }[]
}

export interface Result {
  /** OK, OVER_LIMIT or the name of a gRPC error. */
  readonly code: string
  readonly details?: string
  readonly statuses: readonly Status[]
  readonly headers: Readonly<Record<string, string>>
}

/** A name with several values is repeated. A cost beyond 2^53 is a string. */
export const descriptor = (entries: Record<string, string | string[]>, cost?: number | string) => ({
  entries: Object.entries(entries).flatMap(([key, values]) => [values].flat().map((value) => ({ key, value }))),
  ...(cost !== undefined && { hits_addend: { value: cost } }),
})

export const encodeDescriptor = (value: object): Buffer =>
  (
    definitions!['envoy.extensions.common.ratelimit.v3.RateLimitDescriptor'] as MessageTypeDefinition<object, object>
  ).serialize(value)

/** Returns a function that calls ShouldRateLimit, with descriptors for the domain `q` or with an encoded request. */
export function standardClient(t: Test, port: number, channel = credentials.createInsecure(), options: object = {}) {
  const service = definitions!['envoy.service.ratelimit.v3.RateLimitService'] as ServiceDefinition
  const { path, requestSerialize, responseDeserialize } = service.ShouldRateLimit!
  const direct = { 'grpc.enable_http_proxy': 0, 'grpc.enable_retries': 0, 'grpc.use_local_subchannel_pool': 1 }
  const client = new Client(`ipv4:127.0.0.1:${port}`, channel, { ...direct, ...options })
  t.teardown(() => client.close())
  return (
    descriptors: object[] | Uint8Array,
    { secret, ...fields }: { secret?: string; domain?: string; hits_addend?: number } = {},
  ) =>
    new Promise<Result>((resolve) => {
      const bytes = Array.isArray(descriptors)
        ? requestSerialize({ domain: 'q', descriptors, ...fields })
        : Buffer.from(descriptors)
      const metadata = new Metadata()
      if (secret !== undefined) metadata.set('leasehold-gateway-secret', secret)
      const deadline = Date.now() + HANG_MS
      client.makeUnaryRequest(
        path,
        () => bytes,
        responseDeserialize,
        {},
        metadata,
        { deadline },
        (error, response) => {
          if (error) return resolve({ code: status[error.code], details: error.details, statuses: [], headers: {} })
          const { overall_code: code, statuses, response_headers_to_add: headers } = response as Response
          resolve({ code, statuses, headers: Object.fromEntries(headers.map(({ key, value }) => [key, value])) })
        },
      )
    })
}
