/** Fastify hook that checks a request's `Fencing-Token` and `Fencing-Slot` headers against a fence before the handler runs. */
import { ERRORS, type ErrorCode } from '@leasehold/protocol'
import { LeaseholdError } from '../errors.js'
import { checkOptionNames, type KnownOptions } from '../util/unknown-options.js'
import { type Fence, FencedError } from './fence.js'
import type { TokenLike } from './token.js'

/** The part of a Fastify request that the hook uses. */
export interface RequestLike {
  /** The headers, by lowercase name. */
  readonly headers: Readonly<Record<string, string | string[] | undefined>>
}
/** The part of a Fastify reply that the hook uses. */
export interface ReplyLike {
  /** Sets the status. */
  code(status: number): ReplyLike
  /** Sets a header. */
  header(name: string, value: string): ReplyLike
  /** Sends the body. */
  send(payload: unknown): unknown
}

/** Options of {@link fenceHook}. */
export interface FenceHookOptions<Request extends RequestLike> {
  /** Returns the name of the resource that the request writes to. */
  readonly resource: (request: Request) => string
  /**
   * Name of the header that carries the fencing token. Case-insensitive.
   * @defaultValue `'fencing-token'`
   */
  readonly header?: string | undefined
  /**
   * Name of the header that carries `SLOT/SLOTS`, such as `2/5`, for a shared lease. Without it, a token is exclusive.
   * @defaultValue `'fencing-slot'`
   */
  readonly slotHeader?: string | undefined
}

const OPTIONS: KnownOptions<FenceHookOptions<never>> = { resource: true, header: true, slotHeader: true }

const TOKEN = /^[1-9][0-9]{0,15}$/
const SLOT = /^([0-9]{1,5})\/([0-9]{1,5})$/

/**
 * Creates a `preHandler` hook for routes that write. It responds with a problem document: 400 if the fencing token is
 * missing or a header is malformed, 410 if the token is superseded. Store failures go to Fastify's error handler.
 *
 * @example
 * ```ts
 * const preHandler = fenceHook(fence, { resource: (request: FastifyRequest) => request.url })
 * app.put('/disks/:id', { preHandler }, writeDisk)
 * ```
 */
export function fenceHook<Request extends RequestLike, Reply extends ReplyLike>(
  fence: Fence,
  options: FenceHookOptions<Request>,
): (request: Request, reply: Reply) => Promise<unknown> {
  checkOptionNames('fenceHook', options, OPTIONS)
  const header = (options.header ?? 'fencing-token').toLowerCase()
  const slotHeader = (options.slotHeader ?? 'fencing-slot').toLowerCase()
  return async (request, reply) => {
    const value = request.headers[header]
    if (typeof value !== 'string' || !TOKEN.test(value))
      return sendProblem(
        reply,
        'INVALID_ARGUMENT',
        `the header ${header} must be a fencing token: a whole number from 1 on`,
      )
    const token = withSlot(Number(value), request.headers[slotHeader])
    if (token === null)
      return sendProblem(reply, 'INVALID_ARGUMENT', `the header ${slotHeader} must be SLOT/SLOTS, such as 2/5`)
    try {
      await fence.check(options.resource(request), token)
    } catch (error) {
      if (error instanceof FencedError)
        return sendProblem(reply, error.code, error.message, { reason: error.reason, highest: error.highest })
      if (error instanceof LeaseholdError && error.code === 'INVALID_ARGUMENT')
        return sendProblem(reply, error.code, error.message)
      throw error
    }
    return undefined
  }
}

/** Adds the slot header's values to a token. Returns null if the header is malformed. */
function withSlot(token: number, header: string | string[] | undefined): TokenLike | null {
  if (header === undefined) return token
  const match = SLOT.exec(String(header))
  return match === null ? null : { token, slot: Number(match[1]), slots: Number(match[2]) }
}

function sendProblem(reply: ReplyLike, code: ErrorCode, detail: string, extra: object = {}): unknown {
  const { status, title, retryable } = ERRORS[code]
  const body = { type: 'about:blank', title, status, detail, code, retryable, ...extra }
  return reply.code(status).header('content-type', 'application/problem+json').send(body)
}
