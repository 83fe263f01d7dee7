/** Entry point of a `SimulationWorker` thread: receives a seed and returns its outcome. */
import { parentPort } from 'node:worker_threads'
import { runScenario } from './seeds.js'
import type { SeedRequest } from './simulation-worker.js'

const port = parentPort
port?.on('message', ({ seed, options }: SeedRequest) => {
  runScenario(seed, options).then((outcome) => port.postMessage(outcome))
})
