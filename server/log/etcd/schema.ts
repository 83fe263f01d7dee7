/** The gRPC methods and message fields of etcd's v3 API that the client uses. Unlisted fields are skipped. */
import protobuf from 'protobufjs'

const { root } = protobuf.parse(`
  syntax = "proto2";
  message Header {
    optional uint64 clusterId = 1; optional uint64 memberId = 2; optional int64 revision = 3; optional uint64 term = 4;
  }
  message KeyValue { optional string key = 1; optional bytes value = 5; }
  message Compare {
    optional int32 target = 2; optional string key = 3; optional int64 version = 4; optional bytes value = 7;
    optional string end = 64;
  }
  message Range { optional string key = 1; optional string end = 2; optional int64 limit = 3; }
  message PastRange { optional string key = 1; optional int64 revision = 4; }
  message Put { optional string key = 1; optional bytes value = 2; }
  message Operation { optional Range get = 1; optional Put put = 2; optional Range delete = 3; }
  message TxnRequest { repeated Compare compare = 1; repeated Operation success = 2; repeated Operation failure = 3; }
  message Found { repeated KeyValue keys = 2; }
  message Result { optional Found found = 1; }
  message TxnResponse { optional Header header = 1; optional bool succeeded = 2; repeated Result results = 3; }
  message CreateWatch {
    optional string key = 1; optional string end = 2; optional int64 revision = 3; repeated int32 filters = 5;
    optional bool fragment = 8;
  }
  message WatchRequest { optional CreateWatch create = 1; }
  message Event { optional KeyValue put = 2; }
  message WatchResponse {
    optional Header header = 1; optional bool canceled = 4; optional string cancelReason = 6;
    repeated Event events = 11;
  }
  message CompactRequest { optional int64 revision = 1; }
  message Empty {}
  message StatusResponse {
    optional Header header = 1; optional int64 fileBytes = 3; optional uint64 leader = 4;
    repeated string errors = 8; optional int64 usedBytes = 9; optional int64 quotaBytes = 12;
  }
  message Alarm { optional int32 type = 2; }
  message AlarmResponse { optional Header header = 1; repeated Alarm alarms = 2; }
  message Member { optional uint64 id = 1; }
  message MemberListResponse { optional Header header = 1; repeated Member members = 2; }
  message AuthenticateRequest { optional string name = 1; optional string password = 2; }
  message AuthenticateResponse { optional string token = 2; }
`)

/** Values of `Compare.target`. The default comparison is equality, and an absent key has version 0. */
export const TARGET = { version: 0, value: 3 } as const
/** The watch filter that drops deletions. */
export const NO_DELETIONS = 1

/** A 64-bit integer as protobufjs decodes it. */
export interface Int64 {
  toString(radix?: number): string
}

export const toNumber = (value: Int64): number => Number(value.toString())

export interface WireHeader {
  readonly memberId: Int64
  readonly clusterId: Int64
  readonly revision: Int64
  /** etcd's own Raft term. */
  readonly term: Int64
}

interface WireKeyValue {
  readonly key: string
  readonly value: Uint8Array
}

export interface Method<Response> {
  readonly path: string
  encode(request: object): Buffer
  decode(bytes: Buffer): Response
}

function method<Response>(path: string, request: string, response: string): Method<Response> {
  const [input, output] = [root.lookupType(request), root.lookupType(response)]
  return {
    path: `/etcdserverpb.${path}`,
    encode: (message) => input.encode(message).finish() as Buffer,
    decode: (bytes) => output.decode(bytes) as Response,
  }
}

export const TXN = method<{
  header: WireHeader
  succeeded: boolean
  results: { found: { keys: WireKeyValue[] } | null }[]
}>('KV/Txn', 'TxnRequest', 'TxnResponse')

export interface WatchResponse {
  readonly header: WireHeader
  readonly canceled: boolean
  readonly cancelReason: string
  readonly events: readonly { readonly put: WireKeyValue }[]
}

export const WATCH = method<WatchResponse>('Watch/Watch', 'WatchRequest', 'WatchResponse')
export const PAST_RANGE = method<unknown>('KV/Range', 'PastRange', 'Empty')
export const COMPACT = method<unknown>('KV/Compact', 'CompactRequest', 'Empty')

export interface StatusResponse {
  readonly header: WireHeader
  /** The member id of etcd's leader, or 0 if there is none. */
  readonly leader: Int64
  readonly fileBytes: Int64
  readonly usedBytes: Int64
  readonly quotaBytes: Int64
  /** Alarms appear as `memberID:1 alarm:NOSPACE`. */
  readonly errors: readonly string[]
}

export const STATUS = method<StatusResponse>('Maintenance/Status', 'Empty', 'StatusResponse')
/** An empty request lists the alarms. */
export const ALARMS = method<{ alarms: { type: number }[] }>('Maintenance/Alarm', 'Empty', 'AlarmResponse')
export const ALARM_NAMES: Readonly<Record<number, string>> = { 1: 'NOSPACE', 2: 'CORRUPT' }
export const MEMBERS = method<{ members: { id: Int64 }[] }>('Cluster/MemberList', 'Empty', 'MemberListResponse')
export const AUTHENTICATE = method<{ token: string }>(
  'Auth/Authenticate',
  'AuthenticateRequest',
  'AuthenticateResponse',
)
