/**
 * Describes the fields of types that are derived from a reply's declaration, and so cannot have comments. A field is
 * described by a list item in the type's own comment, such as "- `name`: The name.", or else by its JSON schema.
 */
import { JOB_DETAILS, JOB_SUMMARY } from '@leasehold/protocol'
import { NAME } from '#protocol/operations/fields.js'

export interface Schema {
  readonly description?: string
  readonly anyOf?: readonly Schema[]
  readonly items?: Schema
  readonly properties?: Readonly<Record<string, Schema>>
}

const SUMMARY: Schema = {
  properties: Object.fromEntries(Object.entries(JOB_SUMMARY.fields).map(([name, { schema }]) => [name, schema])),
}

/** The exported types that are derived from replies. An empty schema leaves every field to the type's comment. */
export const REPLY_SCHEMAS: Readonly<Record<string, Schema>> = {
  JobSummary: SUMMARY,
  JobSchedule: SUMMARY.properties!.schedule!,
  JobSlot: JOB_DETAILS.slots.schema,
  JobRun: JOB_DETAILS.runs.schema,
  JobSpan: JOB_DETAILS.failedSpans.schema,
  KeyAssignment: {},
  PendingPlan: {},
}

const FIELD_ITEM = /^- `([\w.]+)`: (.*)$/gm

export const withoutFieldItems = (comment: string): string => comment.replaceAll(FIELD_ITEM, '').trim()

/** `path` is a field's name, or such as `lastError.holder`. Returns '' if the field has no description. */
export function describeReplyField(schema: Schema, comment: string, path: string): string {
  const item = comment.matchAll(FIELD_ITEM).find(([, name]) => name === path)
  if (item !== undefined) return item[2]!
  const nonNull = (one: Schema | undefined) => (one?.description === undefined ? (one?.anyOf?.[0] ?? one) : one)
  const field = path
    .split('.')
    .reduce<Schema | undefined>((at, name) => nonNull((at?.items ?? at)?.properties?.[name]), schema)
  // The syntax of names does not say what a field means.
  if (field?.description === undefined || field.description === NAME.schema.description) return ''
  return `${field.description.replaceAll(/\b[a-z]+(?:\.[a-z]+)?[A-Z]\w*/g, '`$&`')}.`
}
