/** Saves a page in both themes, if `SCREENSHOTS=DIRECTORY` is set. */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import type { Page } from 'playwright-core'
import { painted } from './browser.js'

export async function saveScreenshots(page: Page, view: string): Promise<void> {
  const directory = process.env.SCREENSHOTS
  if (directory === undefined) return
  mkdirSync(directory, { recursive: true })
  for (const colorScheme of ['dark', 'light'] as const) {
    await page.emulateMedia({ colorScheme })
    await page.locator(`html[data-theme=${colorScheme}]`).waitFor()
    await painted(page)
    await page.screenshot({ path: join(directory, `console-${view}-${colorScheme}.png`) })
  }
}
