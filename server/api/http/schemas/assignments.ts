/** Schemas for changing the plans and anchors of many keys in one request. */
import { KEY, LIMITS } from '@leasehold/protocol'
import * as Type from 'typebox'
import { Exact, Nullable, Problem, SmallCount } from './common.js'
import { schemaOf } from './declared.js'
import { KeyAnchorBody, KeyPlanBody } from './quota.js'

export const AssignmentChange = Exact({
  key: schemaOf(KEY),
  plan: Type.Optional(Nullable(KeyPlanBody.properties.plan)),
  anchor: Type.Optional(Nullable(KeyAnchorBody.properties.anchor)),
})
export const AssignmentChangesBody = Exact({
  changes: Type.Array(AssignmentChange, {
    minItems: 1,
    maxItems: LIMITS.assignmentChangesMax,
    description: 'Each has either a plan or an anchor; null removes it',
  }),
})
export const AssignmentFailure = Type.Object({ index: SmallCount('Position in changes, from 0'), problem: Problem })
export const AssignmentsChanged = Type.Object({
  failures: Type.Array(AssignmentFailure, { description: 'The changes that failed, in order. All others were made' }),
})
