/** Polls until the condition holds. It has no timeout of its own and relies on the test's. */
export async function until(holds: () => boolean): Promise<void> {
  while (!holds()) await new Promise((resolve) => setTimeout(resolve, 2))
}
