/** The decoders of HTTP request bodies. */

import { encode } from '@msgpack/msgpack'
import { HTTP_LIMITS } from '#server/api/http/limits.js'
import { parseJson, parseMsgpack } from '#server/api/http/request/content-negotiation.js'
import { rejections, SPEC, type Targets } from './targets.js'

const { bodyBytesMax: bytesMax, bodyDepthMax } = HTTP_LIMITS
const bodies = [{ holder: 'host-1', ttlMs: 10_000, meta: 'é"\\' }, { plans: { pro: SPEC } }]
const json = bodies.map((body) => Buffer.from(JSON.stringify(body)))
const msgpack = bodies.map((body) => encode(body))

export const TARGETS: Targets = {
  JSON: { samples: json, bytesMax, rejections, decode: (input) => parseJson(input, bodyDepthMax) },
  MessagePack: { samples: msgpack, bytesMax, rejections, decode: (input) => parseMsgpack(input, bodyDepthMax) },
}
