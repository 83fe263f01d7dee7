/** The fields of Envoy's rate limit service (v3) and of gRPC's health check that are used. Others are skipped. */
import { invalidArgument } from '@leasehold/protocol'
import protobuf from 'protobufjs'

// An entry's value is declared as bytes, because Envoy passes on headers that are not UTF-8.
const { root } = protobuf.parse(`
  syntax = "proto3";
  message Entry { string name = 1; bytes value = 2; }
  message Override {}
  message Hits { uint64 value = 1; }
  message Descriptor { repeated Entry entries = 1; Override override = 2; Hits hits = 3; bool isNegative = 4; }
  message Request { string domain = 1; repeated Descriptor descriptors = 2; uint32 hits = 3; }
  message Limit { uint32 tokens = 1; int32 unit = 2; string name = 3; }
  message Duration { int64 seconds = 1; }
  message Status { int32 code = 1; Limit limit = 2; uint32 remaining = 3; Duration reset = 4; }
  message Header { string name = 1; string value = 2; }
  message Response { int32 code = 1; repeated Status statuses = 2; repeated Header headers = 3; }
  message Health { int32 status = 1; }
`)
const REQUEST = root.lookupType('Request')
const RESPONSE = root.lookupType('Response')
const HEALTH = root.lookupType('Health')

export const METHOD = {
  shouldRateLimit: '/envoy.service.ratelimit.v3.RateLimitService/ShouldRateLimit',
  health: '/grpc.health.v1.Health/Check',
} as const
export const CODE = { ok: 1, overLimit: 2 } as const
export const UNIT = { unknown: 0, second: 1, minute: 2, hour: 3, day: 4, month: 5, week: 7 } as const
const HEALTH_STATUS = { serving: 1, notServing: 2 } as const

export interface Entry {
  readonly name: string
  readonly value: Buffer
}

export interface Descriptor {
  readonly entries: readonly Entry[]
  readonly override: object | null
  readonly hits: { readonly value: { toString(): string } } | null
  readonly isNegative: boolean
}

export interface Request {
  readonly domain: string
  readonly descriptors: readonly Descriptor[]
  readonly hits: number
}

export interface Status {
  readonly code: number
  readonly limit?: { readonly tokens: number; readonly unit: number; readonly name: string }
  readonly remaining?: number
  readonly reset?: { readonly seconds: number }
}

export interface Response {
  readonly code: number
  readonly statuses: readonly Status[]
  readonly headers: readonly { readonly name: string; readonly value: string }[]
}

/** A byte that flags compression, and the message's length. */
export const PREFIX_BYTES = 5

/** Decodes the body of a call. Throws ProtocolError INVALID_ARGUMENT. */
export function decodeRequest(body: Buffer): Request {
  if (body.length < PREFIX_BYTES || body[0] !== 0 || body.readUInt32BE(1) !== body.length - PREFIX_BYTES)
    throw invalidArgument('the body must be one uncompressed gRPC message')
  try {
    return REQUEST.decode(body.subarray(PREFIX_BYTES)) as unknown as Request
  } catch (error) {
    throw invalidArgument(`the message is not a RateLimitRequest: ${(error as Error).message}`)
  }
}

function encode(type: protobuf.Type, message: object): Buffer {
  const prefix = protobuf.Writer.create().bool(false).fixed32(0)
  const body = type.encode(message, prefix).finish() as Buffer
  body.writeUInt32BE(body.length - PREFIX_BYTES, 1)
  return body
}

export const encodeResponse = (response: Response): Buffer => encode(RESPONSE, response)

export const encodeHealth = (isReady: boolean): Buffer =>
  encode(HEALTH, { status: isReady ? HEALTH_STATUS.serving : HEALTH_STATUS.notServing })
