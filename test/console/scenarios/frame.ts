/** The frame around the views: routing. */
import type { Test } from 'tap'
import type { ConsoleFixture } from '../fixture.js'

export async function routing(t: Test, fixture: ConsoleFixture): Promise<void> {
  const page = await fixture.open('#/nowhere', { role: 'read-only' })
  t.equal(await page.locator('h1').innerText(), 'Page not found')
  await fixture.audit(t, page)
}
