/** The differences between specs, and how an event bounds and encodes them. */
import {
  boundedSettings,
  checkPoolSpec,
  checkQuotaSpec,
  detailFields,
  detailsFromFields,
  poolSettingChanges,
  quotaSettingChanges,
  settingChangeText,
  shownSpec,
  withAllowanceDefaults,
} from '@leasehold/protocol'
import t from '#tap'

const diff = (before: object | null, after: object): string[] =>
  quotaSettingChanges(before && checkQuotaSpec(before), checkQuotaSpec(after)).map(settingChangeText)
const RICH = {
  bandwidths: ['10/s:20', '60/m'],
  perKey: true,
  timeZone: 'Asia/Tokyo',
  plans: { pro: { allowances: ['0/day'] } },
  keys: [['a b', 'other']],
}

t.test('each changed setting has an entry, and limits are paired by period', async (t) => {
  t.same(diff(RICH, { bandwidths: ['1/2h', '120/m'], initial: 0 }), [
    'rate: 10/s:20 -> (none)',
    'rate: 60/m -> 120/m',
    'rate: (none) -> 1/2h',
    'timeZone: Asia/Tokyo -> UTC',
    'initial: (none) -> 0',
    'perKey: true -> false',
    'plans.pro.allowance: 0/day -> (none)',
    'keys.a b: other -> (none)',
  ])
  t.same(poolSettingChanges(checkPoolSpec({}), checkPoolSpec({ class: 'isolated' })).map(settingChangeText), [
    'class: stateless -> isolated',
    'overlapMax: (none) -> 2',
  ])
})

t.test('order and representation are no change', async (t) => {
  t.same(diff(RICH, { ...RICH, bandwidths: ['60/60s', '10/s:20'] }), [])
  const spec = checkQuotaSpec(RICH)
  t.same(quotaSettingChanges(shownSpec(spec), withAllowanceDefaults(spec)), [])
})

t.test('a creation lists what differs from the defaults', async (t) => {
  for (const rate of ['1/ms', '1/250ms', '1/2678399.999s', '1000000000/31d:1'])
    t.same(diff(null, { bandwidths: [rate], shadow: true }), [`rate: (none) -> ${rate}`, 'shadow: (none) -> true'])
  t.same(poolSettingChanges(null, checkPoolSpec({})), [])
})

t.test('an event keeps at most 20 changes and 1,024 bytes, and counts the rest', async (t) => {
  for (const [count, setting, kept] of [
    [0, 'a', 0],
    [20, 'a', 20],
    [21, 'a', 20],
    [5, `${'é'.repeat(127)}a`, 4],
    [5, 'é'.repeat(128), 3],
  ] as const) {
    const all = Array.from({ length: count }, (_, at) => ({ setting, from: null, to: String(at) }))
    const settings = boundedSettings(all)
    t.same(settings, { changes: all.slice(0, kept), omitted: count - kept })
    t.same(detailsFromFields(detailFields({ settings })), { settings })
  }
  for (const bad of [[], [-1], [0, 'a', null], [0, 1, null, null], [0, 'a', 1, null]])
    t.throws(() => detailsFromFields(['settings', ...bad]), { code: 'INVALID_ARGUMENT' })
})
