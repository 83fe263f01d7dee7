/** Handles the commands on outcome records: Hang and JobDelete. Both are idempotent. */
import { type Message, OUTCOME_OPS, type Reply, workersNameOf } from '@leasehold/protocol'
import { deleteRecord, reportHang } from '../outcomes/runs.js'
import { DONE, ok } from '../replies.js'
import type { State } from '../state.js'

export function hang(state: State, { name, slot, token, ttlMs }: Message<'hang'>): Reply {
  const record = state.outcomes.get(name, slot)
  if (record?.kind === 'partition') reportHang(state, record, token, ttlMs)
  return DONE
}

export function jobDelete(state: State, { name }: Message<'jobDelete'>): Reply {
  const { outcomes } = state
  const records = [...outcomes.of(name), ...outcomes.of(workersNameOf(name)).filter(({ kind }) => kind === 'workers')]
  const deleted = records.some(({ isDeleted }) => !isDeleted)
  for (const record of records) deleteRecord(state, record)
  return ok(OUTCOME_OPS.jobDelete.reply, { deleted })
}
