/**
 * Runs the simulation files named in the arguments at the lowest CPU priority, and prints TAP. Simulations use virtual
 * time, so they can fill the CPU time that other long tests leave idle while they wait for real timeouts.
 */
import { existsSync, writeFileSync } from 'node:fs'
import { constants, setPriority } from 'node:os'
import t from 'tap'
import { LONG } from '../simulation/timeout.js'

/** Linux shares CPU between sessions before it considers the priorities of processes. */
const SESSION_PRIORITY = '/proc/self/autogroup'

setPriority(constants.priority.PRIORITY_LOW)
if (existsSync(SESSION_PRIORITY)) {
  try {
    writeFileSync(SESSION_PRIORITY, String(constants.priority.PRIORITY_LOW))
  } catch (error) {
    t.comment(`simulations may slow down other tests: ${error}`)
  }
}

t.jobs = 2
t.setTimeout(0)
for (const file of process.argv.slice(2)) {
  const options = { name: file, buffered: true, ...LONG, at: null, stack: '' }
  void t.spawn(process.execPath, ['--enable-source-maps', file], options)
}
