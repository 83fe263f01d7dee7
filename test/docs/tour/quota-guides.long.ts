/** Checks what the guides to quotas and pools claim beyond the output that they show, in Node.js and in Python. */
import { once } from 'node:events'
import { existsSync, readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { createClient } from '@leasehold/client'
import t, { type Test } from '#tap'
import { isListening } from '../../support/listen.js'
import { scratch } from '../../support/process.js'
import { ProcessCluster } from '../../support/process-cluster.js'
import { freePorts } from '../../support/system/ports.js'
import { HANG_MS, waitFor } from '../../support/until.js'
import { blocksOf } from './blocks.js'
import { ROOT } from './pages.js'
import { edited, type Language, modulesMissing, startProgram } from './programs.js'
import { exitOf } from './recipes.js'
import { adaptService } from './walk.js'

const cluster = new ProcessCluster(t)
const url = cluster.url(await cluster.serve('n1'))
const client = createClient({ endpoints: [url], timeout: HANG_MS })
t.teardown(() => client.close())

const skip = modulesMissing('fastapi', 'uvicorn', 'flask', 'httpx')
const LANGUAGES = ['js', 'python'] as const

const blocksIn = (guide: string) => blocksOf(readFileSync(join(ROOT, guide), 'utf8'))

/** The program whose first line names `file`, with an extension for its language. */
function programOf(guide: string, file: string, language: Language): string {
  const start = language === 'js' ? `// ${file}.` : `# ${file}.py`
  return blocksIn(guide).find(({ text }) => text.startsWith(start))!.text
}

async function run(t: Test, language: Language, source: string) {
  const program = startProgram(t, language, source, { LEASEHOLD_URL: url })
  return { code: await exitOf(program), output: program.output() }
}

/** Starts a service that would listen on port 3000, and returns its URL. */
async function serve(t: Test, language: Language, source: string): Promise<string> {
  const port = (await freePorts(1))[0]!
  startProgram(t, language, adaptService(source, port), { LEASEHOLD_URL: url })
  await waitFor('the service listens', () => isListening(port))
  return `http://127.0.0.1:${port}`
}

t.test("the gateway guide's excerpts are in the shipped files", async (t) => {
  const files: Record<string, string> = { nginx: 'nginx.conf', caddyfile: 'Caddyfile' }
  const unindented = (text: string) => `\n${text.replaceAll(/^[ \t]+/gm, '')}\n`
  const excerpts = blocksIn('deploy/gateways/README.md').filter(({ note }) => note === 'excerpt')
  t.same(
    excerpts.map(({ language }) => language),
    Object.keys(files),
  )
  for (const { language, text } of excerpts) {
    const shipped = unindented(readFileSync(join(ROOT, 'deploy/gateways', files[language]!), 'utf8'))
    for (const part of text.split('\n\n')) t.ok(shipped.includes(unindented(part)), `${files[language]} has:\n${part}`)
  }
})

t.test('the Next.js route limits each team', async (t) => {
  await client.setQuota('api/by-team', { perKey: true, bandwidths: ['2/h'] })
  const route = edited(blocksIn('examples/fetch-handlers.md').find(({ note }) => note === 'program')!.text, {
    "'2s'": "'1m'",
  })
  const calls = `
    for (const team of ['red', 'red', 'red', 'blue']) {
      const response = await GET(new Request('http://localhost/teams/' + team), { params: Promise.resolve({ team }) })
      console.log(team, response.status)
    }`
  t.same(await run(t, 'js', route + calls), { code: 0, output: 'red 200\nred 200\nred 429\nblue 200\n' })
})

t.test('an estimate is reserved during the model call, and settled after it', async (t) => {
  await client.setQuota('llm/tokens', { perKey: true, allowances: ['10000/month'] })
  const show = "(await client.getKey('llm/tokens', 'acme')).usage.map(({ used, reserved }) => [used, reserved]).join()"
  const source = edited(programOf('examples/metering-llm-tokens.md', 'meter', 'js'), {
    'let used = 0': `let used = 0; console.log(${show})`,
    "await complete('acme')": `await complete('acme'); console.log(${show})`,
  })
  t.same(await run(t, 'js', source), { code: 0, output: '4000,4000\n1200,0\n8800 left\n' })
})

t.test('a model call that fails in Python costs nothing', { skip }, async (t) => {
  await client.setQuota('llm/tokens', { perKey: true, allowances: ['10000/month'] })
  const source = edited(programOf('examples/metering-llm-tokens.md', 'meter', 'python'), {
    'return {"tokens": 1_200}': 'raise TimeoutError',
    'complete("acme")': 'complete("globex")',
  })
  t.match(await run(t, 'python', source), { code: 1, output: /TimeoutError/ })
  t.equal((await client.getKey('llm/tokens', 'globex')).remaining, 10_000)
})

for (const language of LANGUAGES) {
  const options = { skip: language === 'js' ? false : skip }
  t.test(`${language}: a crash during the model call costs nothing`, options, async (t) => {
    await client.setQuota('llm/tokens', { perKey: true, allowances: ['10000/month'] })
    const edits =
      language === 'js'
        ? {
            'key: customer': "key: customer, ttl: '1s'",
            'let used = 0': 'let used = process.exit(9)',
            "complete('acme')": "complete('js')",
          }
        : {
            'key=customer': 'key=customer, ttl="1s"',
            'used = 0': '__import__("os")._exit(9)',
            'complete("acme")': 'complete("python")',
          }
    t.equal(
      (await run(t, language, edited(programOf('examples/metering-llm-tokens.md', 'meter', language), edits))).code,
      9,
    )
    await waitFor('the tokens are back', async () => (await client.getKey('llm/tokens', language)).remaining === 10_000)
  })

  t.test(`${language}: a change of subscription never costs a paid day`, options, async (t) => {
    const plans = { pro: { allowances: ['100000/month'] }, basic: { allowances: ['5000/month'] } } as const
    await client.setQuota('api/calls', { perKey: true, allowances: ['1000/month'], plans })
    const DAY = 86_400_000
    // Each key starts with a pending cancellation, except `late undo`, whose cancellation has applied.
    // The columns: the paid plan, its end after the renewal, the next plan, and the expected pending plan.
    const cases = {
      cancellation: ['pro', DAY - 1, null, null],
      downgrade: ['pro', 0, 'basic', 'basic'],
      'late cancellation': ['pro', -27 * DAY, null, null],
      'anchor a day early': ['pro', DAY, null, undefined],
      'anchor two days late': ['pro', 28 * DAY, null, undefined],
      annual: ['pro', 334 * DAY, 'basic', undefined],
      undo: ['pro', 0, 'pro', undefined],
      'late undo': ['pro', -27 * DAY, 'pro', undefined],
      'end of the period': [null, -27 * DAY, null, undefined],
      'downgraded period': ['basic', 0, 'basic', undefined],
    } as const
    const calls = []
    for (const [name, [plan, afterMs, nextPlan]] of Object.entries(cases)) {
      const key = `${language} ${name}`
      const { endMs } = await client.subscribe('api/calls', key, { plan: 'pro' })
      await client.setKeyPlan('api/calls', key, null, { atRenewal: name !== 'late undo' })
      const [paid, next, untilMs] = [JSON.stringify(plan), JSON.stringify(nextPlan), endMs + afterMs]
      const until = `datetime.fromtimestamp(${untilMs / 1000}, UTC)`
      calls.push(
        language === 'js'
          ? `await onSubscriptionChanged('${key}', ${paid}, ${untilMs}, ${next})`
          : `on_subscription_changed("${key}", ${paid}, ${until}, ${next})`.replaceAll('null', 'None'),
      )
    }
    const example = language === 'js' ? 'const paidUntil =' : 'paid_until ='
    const source = edited(programOf('examples/subscriptions.md', 'cancel', language), {
      [example]: `${calls.join('\n')}\n${example}`,
    })
    t.equal((await run(t, language, source)).code, 0)
    for (const [name, [paid, , , pending]] of Object.entries(cases)) {
      const { limit, pendingPlan } = await client.getKey('api/calls', `${language} ${name}`)
      t.strictSame(
        [limit, pendingPlan?.plan],
        [{ pro: 100_000, basic: 5_000, free: 1_000 }[paid ?? 'free'], pending],
        name,
      )
    }
  })
}

for (const language of LANGUAGES) {
  t.test(
    `${language}: a 429 pauses the partner's quota, and is retried`,
    { skip: language === 'js' ? false : skip },
    async (t) => {
      await client.setQuota('partner/calls', { bandwidths: ['15/s'] })
      const retryAfters = ['3000', new Date(Date.now() + 3_000_000).toUTCString()]
      const partner = createServer((_, response) => {
        const retryAfter = retryAfters.shift()
        response.writeHead(retryAfter ? 429 : 200, { 'retry-after': retryAfter ?? '' }).end('ok')
      })
      await once(partner.listen(0, '127.0.0.1'), 'listening')
      t.teardown(() => partner.close().closeAllConnections())
      const address = `'http://127.0.0.1:${(partner.address() as AddressInfo).port}'`
      const edits = language === 'js' ? { 'process.argv[2]': address } : { 'sys.argv[1]': address }
      const result = run(
        t,
        language,
        edited(programOf('examples/sharing-an-upstream-limit.md', 'worker', language), edits),
      )
      for (const left of [1, 0]) {
        await waitFor('the quota is paused for as long as the partner asked', async () => {
          const { pausedMs = 0 } = (await (await fetch(`${url}/v1/quotas/partner%2Fcalls`)).json()) as {
            pausedMs?: number
          }
          return pausedMs > 2_000_000
        })
        t.equal(retryAfters.length, left)
        await client.quota('partner/calls').resume()
      }
      t.same(await result, { code: 0, output: 'ok\n' })
    },
  )
}

t.test('the Python invoice job writes what the Node.js job does, once', { skip }, async (t) => {
  await client.setQuota('api', {
    perKey: true,
    allowances: ['1000/month'],
    plans: { pro: { allowances: ['2000/month'] } },
  })
  await client.admit('api', 'acme', 100)
  await client.admit('api', 'acme', 7, { plan: 'pro' })
  await client.quota('api').reserve(50, { key: 'acme', plan: 'pro' })
  await client.subscribe('api', 'acme', { plan: 'pro' })

  const folder = scratch(t)
  const job = (language: Language, file: string, edits: Record<string, string>) => {
    const source = edited(programOf('examples/invoices.md', 'invoice', language), edits)
    const inFolder = source.replaceAll('invoices.jsonl', join(folder, file))
    return run(t, language, inFolder.replace(/(?<=checkpoint = (`|Path\(f"))/, join(folder, `${file}-`)))
  }
  const invoicesIn = (file: string) =>
    (existsSync(join(folder, file)) ? readFileSync(join(folder, file), 'utf8') : '')
      .split('\n')
      .flatMap((line) => (line === '' ? [] : JSON.parse(line)))
  const python = { 'sys.argv[1]': '"api"' }
  const pythonLater = { ...python, '- timedelta(hours=1)': '+ timedelta(hours=1)' }
  t.same(await job('python', 'python', python), { code: 0, output: '0 new invoices\n' }, 'it waits for late settles')
  await job('js', 'js', { 'process.argv[2]': "'api'", 'now() - HOUR': 'now() + HOUR' })
  await job('python', 'python', pythonLater)
  t.same(await job('python', 'python', pythonLater), { code: 0, output: '0 new invoices\n' })
  t.same(invoicesIn('python'), invoicesIn('js'))
  for (const file of ['python', 'js'])
    t.equal(Date.parse(readFileSync(join(folder, `${file}-api.since`), 'utf8')), invoicesIn(file)[0].endMs + 1, file)
  t.same(
    invoicesIn('python').flatMap(({ items }) => items),
    [
      { plan: null, tokens: 100 },
      { plan: 'pro', tokens: 7 },
    ],
  )
})

t.test("one broken worker fails no request of the pool guide's routers", async (t) => {
  await client.setPool('backend', { shardSize: 2, replacementsMax: 0, metaBytesMax: 32, settleMs: 0 })
  const worker = edited(programOf('docs/use/shards.md', 'worker', 'js'), {
    'response.end(id)': `{
      if (id !== 'w1') return response.end(id)
      const status = [429, 500, 503][faults++ % 3]
      console.log('fault', status)
      response.writeHead(status).end()
    }`,
    'const id =': 'let faults = 0\nconst id =',
    'takeover:': "ttl: '5m', takeover:",
  })
  const [broken] = ['w1', 'w2'].map((WORKER_ID) => startProgram(t, 'js', worker, { LEASEHOLD_URL: url, WORKER_ID }))
  await waitFor('both workers are in the map', async () => {
    const { workers = [] } = (await (await fetch(`${url}/v1/pools/backend/map`)).json()) as { workers?: unknown[] }
    return workers.length === 2
  })
  for (const language of LANGUAGES) {
    await t.test(language, { skip: language === 'js' ? false : skip }, async (t) => {
      const source = programOf('docs/use/shards.md', 'router', language)
      const patient = language === 'js' ? edited(source, { "'5s'": "'1m'" }) : `${source}\napp.run(port=3000)`
      const router = await serve(t, language, patient)
      const before = broken!.output().length
      const replies = new Set<string>()
      const faults = () =>
        new Set(
          broken!
            .output()
            .slice(before)
            .match(/(?<=fault )\d+/g),
        )
      let count = 0
      await waitFor('the router has met every fault', async () => {
        for (const end = count + 50; count < end; count++) {
          const response = await fetch(`${router}/t${count}`)
          replies.add(`${response.status} ${await response.text()}`)
        }
        return faults().size === 3
      })
      t.same([...replies], ['200 w2'])
    })
  }
})

t.test('without a cluster, the options of the API guide fail open and closed', async (t) => {
  await cluster.kill('n1')
  for (const language of LANGUAGES) {
    await t.test(language, { skip: language === 'js' ? false : skip }, async (t) => {
      const source = programOf('docs/use/rate-limits.md', 'service', language)
      const options = blocksIn('docs/use/rate-limits.md').filter(
        (one) => one.language === language && one.note === 'options',
      )
      const statuses = options.map(async ({ text }) => {
        // This timeout must pass, so it is shortened instead of lengthened.
        const short = text.replace('2s', '500ms')
        const program =
          language === 'js'
            ? edited(source, { "timeout: '2s',": short })
            : `${edited(source, { 'timeout="2s",': short })}\nimport uvicorn\nuvicorn.run(app, port=3000)`
        return (await fetch(await serve(t, language, program))).status
      })
      t.same(await Promise.all(statuses), [200, 503])
    })
  }
})
