/**
 * Node flags for every server that this project starts. A request's objects are garbage within milliseconds, so a large
 * young generation makes collections rare and cheap. V8 gets one helper thread because the default four starve
 * everything else on a small machine.
 */
export const NODE_FLAGS: readonly string[] = ['--max-semi-space-size=64', '--v8-pool-size=1']
