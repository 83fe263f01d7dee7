/**
 * Compares invoices with the ledger. There is no tolerance: each charge has a few possible outcomes, nearly always one,
 * and some choice of one outcome per charge must give exactly the tokens of every item of every invoice.
 */
import { type Calendar, dayOfMonth } from './calendar.js'
import { type Account, type Charge, datesOf, type Ledger, nameOf } from './ledger.js'

export interface Invoice extends Account {
  readonly startMs: number
  readonly endMs: number
  readonly items: readonly { readonly plan: string | null; readonly tokens: number }[]
}

export interface Audit {
  readonly mismatches: string[]
  readonly figures: Map<string, number>
}

/** The invoice items that a charge may be part of. Null stands for not being billed. */
interface Outcomes {
  readonly charge: Charge
  readonly items: readonly (string | null)[]
}

const iso = (atMs: number): string => new Date(atMs).toISOString()
const itemName = ({ startMs }: Invoice, plan: string | null): string => `${iso(startMs)} ${plan}`

function overlaps(ledger: Ledger, charge: Charge, { startMs, endMs }: Invoice): boolean {
  const dates = datesOf(charge)
  return dates.startMs < endMs && dates.endMs >= startMs && ledger.inMonth(charge, startMs) !== null
}

/** The first anchor day after each charge that may have opened the month. */
function renewalsOf(ledger: Ledger, calendar: Calendar, invoice: Invoice, charges: readonly Charge[]): number[] {
  const { startMs, endMs } = invoice
  const within = charges.filter((charge) => overlaps(ledger, charge, invoice))
  const certain = within.filter((charge) => charge.isAccepted && datesOf(charge).startMs >= startMs)
  const openedByMs = Math.min(...certain.map((charge) => charge.endMs))
  return within
    .filter((charge) => charge.startMs <= openedByMs)
    .flatMap((charge) => {
      const dates = datesOf(charge)
      const anchors = ledger.anchor(charge).during(charge)
      return [Math.max(startMs, dates.startMs), Math.min(endMs - 1, dates.endMs)].flatMap((atMs) =>
        anchors.map((anchor) => calendar.nextRenewal(atMs, anchor)),
      )
    })
}

/** A month starts with a day or a subscription, and ends when it renews, or at the next subscription. */
function checkMonth(ledger: Ledger, calendar: Calendar, invoice: Invoice, charges: readonly Charge[]): string | null {
  const { startMs, endMs } = invoice
  const subscribed = ledger.subscriptionsOf(invoice).map(({ month }) => month)
  const own = subscribed.find((month) => month.startMs === startMs)
  if (own === undefined && calendar.startOf(calendar.dayAt(startMs)) !== startMs)
    return `a month starts within a day, at ${iso(startMs)}`
  const cutMs = subscribed.find((month) => month.startMs > startMs)?.startMs ?? Number.POSITIVE_INFINITY
  const renewals = own === undefined ? renewalsOf(ledger, calendar, invoice, charges) : [own.endMs]
  const ends = renewals.map((renewalMs) => Math.min(renewalMs, cutMs))
  if (ends.includes(endMs)) return null
  return `the month from ${iso(startMs)} ends at ${iso(endMs)}, not at ${[...new Set(ends)].map(iso).join(' or ')}`
}

/** Whether some choice of outcomes uses up exactly the tokens in `left`. */
function canExplain(left: Map<string, number>, open: readonly Outcomes[]): boolean {
  for (const [item, tokens] of left) {
    const most = open.reduce((sum, { charge, items }) => sum + (items.includes(item) ? charge.tokens : 0), 0)
    if (tokens < 0 || tokens > most) return false
  }
  const [first, ...rest] = open
  if (first === undefined) return true
  return first.items.some((item) =>
    canExplain(item === null ? left : new Map(left).set(item, (left.get(item) ?? 0) - first.charge.tokens), rest),
  )
}

function describe({ charge: { startMs, tokens, named }, items }: Outcomes): string {
  return `    ${tokens} tokens at ${iso(startMs)}, named ${named}: ${items.map((item) => item ?? 'none').join(' or ')}`
}

export function audit(ledger: Ledger, calendar: Calendar, all: readonly Invoice[]): Audit {
  const mismatches: string[] = []
  const figures = new Map<string, number>()
  const add = (what: string, amount: number) => figures.set(what, (figures.get(what) ?? 0) + amount)
  for (const name of new Set([...ledger.charges, ...all].map(nameOf))) {
    const charges = ledger.charges.filter((charge) => nameOf(charge) === name)
    const invoices = all.filter((invoice) => nameOf(invoice) === name).sort((a, b) => a.startMs - b.startMs)
    const left = new Map<string, number>()
    for (const [at, invoice] of invoices.entries()) {
      const isRepeated = invoice.startMs < (invoices[at - 1]?.endMs ?? 0)
      const fault = isRepeated
        ? `two invoices cover ${iso(invoice.startMs)}`
        : checkMonth(ledger, calendar, invoice, charges)
      if (fault !== null) mismatches.push(`${name}: ${fault}`)
      add('invoices', 1)
      const day = calendar.dayAt(invoice.startMs)
      if (dayOfMonth(day) === 1 && calendar.dayAt(invoice.endMs) === day)
        add('invoices that start and end on the 1st', 1)
      add('invoices with several plans', invoice.items.length > 1 ? 1 : 0)
      for (const { plan, tokens } of invoice.items) {
        left.set(itemName(invoice, plan), (left.get(itemName(invoice, plan)) ?? 0) + tokens)
        add('tokens billed', tokens)
      }
    }
    const open: Outcomes[] = []
    for (const charge of charges.filter(({ tokens }) => tokens > 0)) {
      const { tokens, isInDoubt } = charge
      const months = invoices.filter((invoice) => overlaps(ledger, charge, invoice))
      const items = months.flatMap((month) =>
        ledger.plansOf(ledger.inMonth(charge, month.startMs)!).map((plan) => itemName(month, plan)),
      )
      if (isInDoubt) add('tokens in doubt, because their caller crashed', tokens)
      else if (months.length > 1) add('tokens taken at the turn, in either month', tokens)
      else if (items.length > 1) add('tokens taken in a change, under either plan', tokens)
      else add('tokens with a certain month and plan', tokens)
      if (isInDoubt || items.length > 1) open.push({ charge, items: isInDoubt ? [null, ...items] : items })
      else if (items.length === 1) left.set(items[0]!, (left.get(items[0]!) ?? 0) - tokens)
      else mismatches.push(`${name}: no invoice covers the ${tokens} tokens of ${iso(charge.startMs)}`)
    }
    if (canExplain(left, open)) continue
    const excess = [...left].flatMap(([item, tokens]) => (tokens === 0 ? [] : `    ${item}: ${tokens}`))
    const failures = charges.flatMap(({ startMs, failure }) => (failure ? `    ${iso(startMs)} ${failure}` : []))
    const lines = [`${name}: billed tokens minus certain tokens:`, ...excess, '  uncertain:', ...open.map(describe)]
    mismatches.push([...lines, '  failed calls:', ...failures].join('\n'))
  }
  return { mismatches, figures }
}
