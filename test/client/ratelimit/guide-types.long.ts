/** The Next.js route of the guide to fetch handlers passes strict TypeScript, against stand-ins for Next.js's types. */
import { spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from '#tap'
import { blocksOf } from '../../docs/tour/blocks.js'

const ROOT = join(import.meta.dirname, '../../../..')

/** Appended to the guide's program. `Route` and `Middleware` are what Next.js requires of a file's exports. */
const USES = `
declare class NextRequest extends Request { nextUrl: URL }
declare class NextResponse<Body = unknown> extends Response { private kind: Body; static next(): NextResponse }
type RouteContext = { params: Promise<{ team: string }> }
type Route = (request: NextRequest, context: RouteContext) => Promise<Response | void> | Response | void
type Result = NextResponse | Response | null | undefined | void
type Middleware = (request: NextRequest, event: { waitUntil(): void }) => Result | Promise<Result>
declare const middleware: Middleware

const typed = rateLimitFetch(client, 'q', {
  key: async (request: NextRequest, { params }: RouteContext) => [request.nextUrl.host, (await params).team],
})
GET satisfies Route
limit(typed(async (request, { params }: RouteContext) => Response.json([request.nextUrl, await params]))) satisfies Route
limit(() => NextResponse.next()) satisfies Middleware
limit(middleware) satisfies Middleware
limit(async () => new Response())(new Request('')) satisfies Promise<Response>
rateLimitFetch(client, 'q', { key: (request, c) => c.get('user').id })
`

/** Appended last. The compiler must reject each of these lines with the given error, and no other line. */
const MISTAKES = [
  { code: 'TS2339', source: 'typed(async (request, { params }: RouteContext) => Response.json((await params).tema))' },
  { code: 'TS2322', source: "limit(async () => 'text')" },
]

t.test('the guide and its variants compile, and mistakes do not', async (t) => {
  // Inside the repository, so that packages resolve.
  const folder = mkdtempSync(join(import.meta.dirname, 'guide-'))
  t.teardown(() => rmSync(folder, { recursive: true }))
  const blocks = blocksOf(readFileSync(join(ROOT, 'examples/fetch-handlers.md'), 'utf8'))
  const program = blocks.find(({ language }) => language === 'js')!.text
  const valid = program.replaceAll("from 'leasehold", "from '@leasehold/client") + USES
  const lines = [...valid.split('\n'), ...MISTAKES.map(({ source }) => source)]
  writeFileSync(join(folder, 'route.mts'), lines.join('\n'))
  const compilerOptions = { strict: true, noEmit: true, skipLibCheck: true, module: 'nodenext', types: ['node'] }
  writeFileSync(join(folder, 'tsconfig.json'), JSON.stringify({ compilerOptions, files: ['route.mts'] }))
  const tsc = join(ROOT, 'node_modules/typescript/bin/tsc')
  const { stdout, stderr } = spawnSync(process.execPath, [tsc, '-p', folder, '--pretty', 'false'], { encoding: 'utf8' })
  // Indented lines continue a diagnostic. Output in any other form is kept whole, and fails the comparison.
  const diagnostics = (stdout.match(/^\S.*/gm) ?? []).map((text) => {
    const [, line, code] = /route\.mts\((\d+),\d+\): error (TS\d+)/.exec(text) ?? []
    return code ? { code, source: lines[Number(line) - 1] } : text
  })
  t.strictSame({ diagnostics, stderr }, { diagnostics: MISTAKES, stderr: '' })
})
