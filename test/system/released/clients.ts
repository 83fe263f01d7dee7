/**
 * Runs a release's programs as their users do after upgrading the servers: with this version's client library, and with
 * the library of each release that had what they use.
 */
import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join, resolve } from 'node:path'
import * as current from '@leasehold/client'
import t, { processTest, type Test } from '#tap'
import { HANG_MS } from '../../support/until.js'
import { servingAtMidMonth } from './clock.js'
import { type Release, releasedText, releasesSince } from './releases.js'

type Library = typeof current

export interface Setup {
  readonly library: Library
  readonly url: string
  /** A client of `library`, which is closed when the test ends. */
  readonly client: current.Client
}

/** Inside the repository, where a released library finds its dependencies. */
const folder = resolve(`.tap/fixtures/released-${process.pid}`)
mkdirSync(folder, { recursive: true })
processTest.teardown(() => rmSync(folder, { recursive: true }))
/** The programs that use the same library share a server. */
const urls = new Map<Library, string>()

export function releasedModule<Exports>(format: Release['format'], name: string): Exports {
  const file = join(folder, `${format}-${name}`)
  writeFileSync(file, releasedText(format, name))
  return createRequire(file)(file)
}

export const releasedLibrary = ({ format }: Release): Library => releasedModule(format, 'client.cjs')

export function program(since: Release['version'], name: string, run: (t: Test, setup: Setup) => Promise<void>): void {
  for (const release of [null, ...releasesSince(since)]) {
    t.test(`${since}: ${name}, with the library of ${release?.version ?? 'this version'}`, async (test) => {
      const library = release === null ? current : releasedLibrary(release)
      const url = urls.get(library) ?? (await servingAtMidMonth(t)).url
      urls.set(library, url)
      // A repeated take could be charged twice. 0.1.0 lacks the option.
      const attempts = release?.version === '0.1.0' ? {} : { attemptTimeout: 60_000 }
      await using client = library.createClient({ endpoints: [url], timeout: HANG_MS, ...attempts })
      await run(test, { library, url, client })
    })
  }
}
