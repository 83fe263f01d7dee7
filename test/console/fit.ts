/** Checks that a page's text fits at the widths of a phone and a desktop. */
import type { Page } from 'playwright-core'
import type { Test } from 'tap'
import { painted } from './browser.js'
import { DESKTOP, PHONE } from './fixture.js'
import { saveBothWidths } from './screenshots.js'

/** The cells, dialogs and titles whose content is wider than they are, and the labels that overlap their value. */
const OVERFLOWING = `[...document.querySelectorAll('td, dialog, h1')].filter((box) => {
  const label = getComputedStyle(box, '::before')
  return box.scrollWidth > box.clientWidth + 1 || parseFloat(label.width) > parseFloat(getComputedStyle(box).paddingLeft)
}).map((box) => box.textContent)`

/** The tables that are wider than their card. */
const WIDE_TABLES = `[...document.querySelectorAll('table')]
  .filter(({ offsetWidth, parentElement: box }) =>
    offsetWidth > box.clientWidth - 2 * parseFloat(getComputedStyle(box).paddingLeft) + 1)
  .map((table) => table.ariaLabel)`
/** The short names in a first column that the other columns have squeezed onto two lines. */
const SQUEEZED = `[...document.querySelectorAll('td:first-child .text')]
  .filter((name) => name.textContent.length <= 16 && name.getClientRects().length > 1)
  .map((name) => name.textContent)`

/** Leaves the page at the width of a desktop. */
export async function checkFit(t: Test, page: Page, view: string): Promise<void> {
  for (const size of [PHONE, DESKTOP]) {
    await page.setViewportSize(size)
    await painted(page)
    t.strictSame(await page.evaluate(OVERFLOWING), [], `no text overflows in ${view} at ${size.width} px`)
    t.equal(await page.evaluate('document.documentElement.scrollWidth'), size.width, 'nor does the page')
    t.strictSame(await page.evaluate(WIDE_TABLES), [], 'nor a table')
    t.strictSame(await page.evaluate(SQUEEZED), [], 'no short name wraps')
  }
  await saveBothWidths(page, view)
}
