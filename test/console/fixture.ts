/** What the console's scenarios share: one browser, and a three-member cluster that accepts API keys and JWTs. */
import { generateKeyPairSync, randomBytes } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Client, createClient } from '@leasehold/client'
import { type Rule, VERBS } from '@leasehold/protocol'
import { SignJWT } from 'jose'
import type { Browser, Page } from 'playwright-core'
import type { Test } from 'tap'
import { TestCluster } from '../cli/support/cluster.js'
import { accessibilityFindings, launchBrowser, painted, recordFaults } from './browser.js'

export const MEMBERS = ['n1', 'n2', 'n3'] as const
export const DESKTOP = { width: 1280, height: 800 }
export const PHONE = { width: 390, height: 844 }
/** How long to wait for a condition. Generous, for a loaded machine. */
const WAIT_MS = 60_000
const JWT = { issuer: 'https://issuer.test', audience: 'leasehold' }
const READ_ONLY: readonly Rule[] = [{ prefix: '', verbs: VERBS.filter((verb) => verb.endsWith(':read')) }]

/** `none` has no credential. A list of rules becomes a new role. */
export type Role = 'admin' | 'read-only' | 'none' | readonly Rule[]

export interface OpenOptions {
  /** Default: `admin`, or `none` with `url`. */
  readonly role?: Role
  /** Overrides `role`. */
  readonly credential?: string
  /** The server that serves the page. Default: `fixture.url`. */
  readonly url?: string
  readonly viewport?: { readonly width: number; readonly height: number }
  readonly colorScheme?: 'light' | 'dark'
  readonly deviceScaleFactor?: number
}

export class ConsoleFixture {
  readonly cluster: TestCluster
  readonly browser: Browser
  readonly adminKey = randomBytes(32).toString('hex')
  readonly #issuerKeys = generateKeyPairSync('ec', { namedCurve: 'P-256' })
  readonly #faults = new Map<Page, string[]>()
  #client: Client | null = null
  #roles = 0

  private constructor(t: Test, browser: Browser) {
    this.browser = browser
    const flags = ['--jwt-issuer', JWT.issuer, '--jwt-audience', JWT.audience]
    this.cluster = new TestCluster(t, () => flags)
    this.cluster.headers = { authorization: `Bearer ${this.adminKey}` }
    const publicKey = this.#issuerKeys.publicKey.export({ type: 'spki', format: 'pem' })
    for (const [flag, content] of Object.entries({ 'access-init-file': this.adminKey, 'jwt-keys': publicKey })) {
      const file = join(this.cluster.folder, flag)
      writeFileSync(file, content, { mode: 0o600 })
      flags.push(`--${flag}`, file)
    }
  }

  /** Everything is stopped when `t` ends. */
  static async start(t: Test): Promise<ConsoleFixture> {
    const fixture = new ConsoleFixture(t, await launchBrowser())
    t.teardown(() => fixture.browser.close())
    await fixture.cluster.plan(...MEMBERS)
    for (const name of MEMBERS) fixture.cluster.start(name)
    await fixture.cluster.settled(...MEMBERS)
    return fixture
  }

  /** The member that serves pages and `api`. */
  get url(): string {
    return this.cluster.url('n1')
  }

  /** A client with the admin key. It is closed after each scenario. */
  get client(): Client {
    const endpoints = MEMBERS.map((name) => this.cluster.url(name))
    this.#client ??= createClient({ endpoints, credential: this.adminKey })
    return this.#client
  }

  /** Sends a request for `resource`, a path below `/v1/`, as admin. */
  http(method: string, resource: string, body?: object, headers: Record<string, string> = {}): Promise<Response> {
    return fetch(`${this.url}/v1/${resource}`, {
      method,
      headers: { ...this.cluster.headers, ...(body && { 'content-type': 'application/json' }), ...headers },
      body: body === undefined ? null : JSON.stringify(body),
    })
  }

  /** Like `http`, but returns the body, retries while the request is rejected unexecuted with 503, and throws on errors. */
  async api<T = Record<string, unknown>>(...request: Parameters<ConsoleFixture['http']>): Promise<T> {
    for (const deadline = Date.now() + WAIT_MS; ; await sleep(100)) {
      const response = await this.http(...request)
      const text = await response.text()
      if (response.ok) return JSON.parse(text) as T
      if (response.status !== 503 || JSON.parse(text).executed !== false || Date.now() > deadline)
        throw new Error(`${request[0]} ${request[1]} returned ${response.status}: ${text}`)
    }
  }

  /** Creates a principal with these rules, and an API key for it. */
  async createKey(rules: readonly Rule[] = READ_ONLY): Promise<{ id: string; key: string; principal: string }> {
    const principal = `user-${++this.#roles}`
    await this.api('PUT', `access/roles/${principal}`, { rules })
    return this.api('POST', 'access/keys', { principal, roles: [principal] })
  }

  signJwt(subject: string): Promise<string> {
    return new SignJWT({ sub: subject, iss: JWT.issuer, aud: JWT.audience })
      .setProtectedHeader({ alg: 'ES256' })
      .setExpirationTime('1h')
      .sign(this.#issuerKeys.privateKey)
  }

  /** Opens the console at a fragment such as `#/leases`, signed in. The page is closed after the scenario. */
  async open(hash: string, options: OpenOptions = {}): Promise<Page> {
    const { url = this.url, viewport = DESKTOP, colorScheme = 'light', deviceScaleFactor = 1 } = options
    const credential = options.credential ?? (await this.#keyOf(options.role ?? (options.url ? 'none' : 'admin')))
    const page = await this.browser.newPage({ viewport, colorScheme, deviceScaleFactor, locale: 'en-US' })
    page.setDefaultTimeout(WAIT_MS)
    this.#faults.set(page, recordFaults(page, url))
    await page.goto(`${url}/console/${hash}`)
    if (credential !== null) await signIn(page, credential)
    await page.locator(credential === null ? 'h1' : '.shell h1').waitFor()
    return page
  }

  /** Checks the page as it is now: accessibility in both themes, the width on a phone, and that it had no faults. */
  async audit(t: Test, page: Page): Promise<void> {
    const viewport = page.viewportSize()!
    const wasDark = await page.evaluate<boolean>('matchMedia("(prefers-color-scheme: dark)").matches')
    t.strictSame(await accessibilityFindings(page), [], 'axe-core has no serious finding')
    await page.emulateMedia({ colorScheme: wasDark ? 'light' : 'dark' })
    await page.setViewportSize(PHONE)
    await painted(page)
    t.strictSame(await accessibilityFindings(page), [], 'nor on a phone in the other theme')
    t.equal(await page.evaluate('document.documentElement.scrollWidth'), PHONE.width, 'the page fits a phone')
    await page.emulateMedia({ colorScheme: wasDark ? 'dark' : 'light' })
    await page.setViewportSize(viewport)
    await painted(page)
    t.strictSame(this.#faults.get(page)!.splice(0), [], 'no exception, CSP violation or request to another origin')
  }

  /** Closes a scenario's pages and client, and returns the faults that no audit has reported. */
  async reset(): Promise<string[]> {
    const faults = [...this.#faults.values()].flat()
    this.#faults.clear()
    await Promise.all(this.browser.contexts().map((context) => context.close()))
    await this.#client?.close()
    this.#client = null
    return faults
  }

  async #keyOf(role: Role): Promise<string | null> {
    if (role === 'none') return null
    return role === 'admin' ? this.adminKey : (await this.createKey(role === 'read-only' ? READ_ONLY : role)).key
  }
}

export async function signIn(page: Page, credential: string): Promise<void> {
  await page.getByLabel('API key or JWT').fill(credential)
  await page.keyboard.press('Enter')
}

/** Clicks the action `label` of `name`, confirms it by typing the name, and waits until the dialog has closed. */
export async function confirmAction(page: Page, label: string, name: string): Promise<void> {
  await page.getByRole('button', { name: `${label} ${name}`, exact: true }).click()
  await page.getByRole('dialog').getByRole('textbox').fill(name)
  await page.keyboard.press('Enter')
  await page.getByRole('dialog').waitFor({ state: 'hidden' })
}
