/** Keeps the keyboard's place when an update removes, moves or disables the focused element. */

/** Focuses the element again, or else the nearest card, dialog or page around it. Returns a function that stops. */
export function keepFocus(root: HTMLElement): () => void {
  let candidates: HTMLElement[] = []
  const remember = (event: FocusEvent): void => {
    const [focused, ...ancestors] = event.composedPath().filter((node) => node instanceof HTMLElement)
    candidates = [focused!, ...ancestors.filter((node) => node.matches('section, dialog, main'))]
  }
  const observer = new MutationObserver((records) => {
    const [last] = candidates
    if (last === undefined) return
    const isRemoved = records.some(({ removedNodes }) => [...removedNodes].some((node) => node.contains(last)))
    const isLost = document.activeElement === document.body || document.activeElement === last
    if (!isLost || !(isRemoved || last.matches(':disabled'))) return
    const next = candidates.find((node) => node.isConnected && !node.matches(':disabled'))
    if (next !== undefined && next.tabIndex < 0) next.tabIndex = -1
    next?.focus({ preventScroll: true })
  })
  root.addEventListener('focusin', remember)
  observer.observe(root, { subtree: true, childList: true, attributeFilter: ['disabled'] })
  return () => {
    root.removeEventListener('focusin', remember)
    observer.disconnect()
  }
}
