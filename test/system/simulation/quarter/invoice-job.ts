/** Runs the invoice job of the invoices guide from the page's own text, with a simulated date, file and client. */
import { readFileSync } from 'node:fs'
import type { Client } from '@leasehold/client'
import { blocksOf } from '../../../docs/tour/blocks.js'
import type { Invoice, Item } from './audit.js'

const GUIDE = new URL('../../../../../examples/invoices.md', import.meta.url)
/** Small, so that a report has many pages. */
const PAGE_KEYS = 4

/** Replacements in the job's text. */
type Edits = Readonly<Record<string, string>>

/** Overwrites a field of each entry of a row's `plans`. */
const misreads = (field: string): Edits => ({ 'plans.map(': `plans.map((one) => ({ ...one, ${field} })).map(` })
const looksBack = (days: number): Edits => ({ 'read(checkpoint) || 0': `Date.now() - ${days} * 24 * HOUR` })

/** Deliberate bugs in the job. The audit must notice each. */
export const JOB_BUGS: Readonly<Record<string, Edits>> = {
  'bills estimates': misreads('billable: one.billable + one.reserved'),
  'omits cleared tokens': misreads('billable: one.used - one.reserved'),
  'bills cleared estimates': misreads('billable: one.billable + one.clearedReserved'),
  'bills the last plan': misreads('plan: plans.at(-1).plan'),
  'repeats invoices': { ...looksBack(28), 'sent.has(id) || ': '' },
  'ignores late settles': { 'Date.now() - HOUR': 'Date.now()' },
  'looks back one week': looksBack(7),
}

type Program = (scope: object) => Promise<void>
const AsyncFunction = (async () => {}).constructor as new (parameter: string, body: string) => Program

export class InvoiceJob {
  readonly #program: Program
  #file = ''
  /** The job's other files, by path. */
  readonly checkpoints = new Map<string, string>()
  /** The unsettled estimates in the row of each invoice, by its ID. */
  readonly #reserved = new Map<string, readonly Item[]>()

  constructor(edits: Edits = {}) {
    let source = blocksOf(readFileSync(GUIDE, 'utf8')).find(({ text }) => text.startsWith('// invoice.mjs'))!.text
    for (const [from, to] of Object.entries(edits)) {
      if (!source.includes(from)) throw new Error(`the guide's invoice job no longer contains "${from}"`)
      source = source.replace(from, to)
    }
    const scope = '{ appendFileSync, readFileSync, writeFileSync, createClient, process, console, Date }'
    this.#program = new AsyncFunction(scope, source.replaceAll(/^import .*$/gm, ''))
  }

  get invoices(): Invoice[] {
    const lines = this.#file.split('\n').flatMap((line) => (line === '' ? [] : JSON.parse(line)))
    return lines.map((invoice) => ({ ...invoice, reserved: this.#reserved.get(invoice.id) }))
  }

  /** Leaves the client open. */
  run(client: Client, quota: string, dateMs: number): Promise<void> {
    const rows = new Map<string, readonly Item[]>()
    const listUsage: Client['listUsage'] = async (name, options) => {
      let page = await client.listUsage(name, { limit: PAGE_KEYS, ...options })
      const usage = [...page.usage]
      while (page.next !== null) {
        page = await client.listUsage(name, { limit: PAGE_KEYS, ...options, after: page.next })
        usage.push(...page.usage)
      }
      for (const { key, startMs, plans } of usage) {
        const reserved = plans.map((one) => ({ plan: one.plan, tokens: one.reserved + one.clearedReserved }))
        rows.set(`${name} ${key} ${startMs}`, reserved)
      }
      return { usage, next: null }
    }
    return this.#program({
      appendFileSync: (_path: string, text: string) => {
        const { id } = JSON.parse(text)
        this.#reserved.set(id, rows.get(id)!)
        this.#file += text
      },
      readFileSync: (path: string) => (path === 'invoices.jsonl' ? this.#file : (this.checkpoints.get(path) ?? '')),
      writeFileSync: (path: string, text: string) => this.checkpoints.set(path, text),
      createClient: () => ({ listUsage, close: async () => {} }),
      process: { argv: ['node', 'invoice.mjs', quota] },
      console: { log: () => {} },
      Date: class extends Date {
        static override now = () => Math.floor(dateMs)
      },
    })
  }
}
